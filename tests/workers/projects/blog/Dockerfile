FROM python:3.11
COPY version.txt /
