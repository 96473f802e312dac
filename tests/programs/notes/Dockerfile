FROM python:3.11
COPY . /site
WORKDIR /site
CMD ["python", "-m", "http.server", "8000"]
