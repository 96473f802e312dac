FROM python:3.11
RUN pip install --no-cache-dir redis
COPY worker.py /
USER nobody
CMD ["python", "-u", "/worker.py"]
