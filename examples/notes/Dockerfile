FROM python:3.11
RUN pip install --no-cache-dir flask gunicorn psycopg2
WORKDIR /app
COPY app.py .
USER nobody
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "app:app"]
