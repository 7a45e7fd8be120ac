FROM python:3-alpine
COPY producer.py consumer.py /
# With -u, each line appears in `skep logs` at once.
ENTRYPOINT ["python", "-u"]
