FROM jaco.test/web:1 AS wanted
ARG GREETING
RUN --mount=type=secret,id=token --mount=type=cache,target=/cache \
    echo "token $(cat /run/secrets/token), cache [$(ls /cache)]" && touch /cache/used
COPY . /app
RUN echo "$GREETING $(cat /app/text)" && test ! -e /app/ignored && sh /app/step

FROM wanted
RUN false
