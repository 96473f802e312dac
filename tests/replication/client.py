"""Writes notes and uploads at a fixed rate, whatever became of the earlier ones, until it is killed.

Prints `KIND NAME SENT ENDED` for each request that was acknowledged. Arguments: address, interval, timeout.
"""

import http.client
import itertools
import os
import sys
import threading
import time

address, interval, timeout = sys.argv[1], float(sys.argv[2]), float(sys.argv[3])


def send(kind, name):
    if kind == "notes":
        content_type, body = "application/x-www-form-urlencoded", f"body={name}"
    else:
        content_type = "multipart/form-data; boundary=part"
        body = f'--part\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n\r\n{name}\n\r\n--part--\r\n'
    connection, sent = http.client.HTTPConnection(address, timeout=timeout), time.time()
    try:
        connection.request("POST", f"/{kind}", body, {"Host": "notes.test", "Content-Type": content_type})
        if connection.getresponse().status == 200:
            os.write(1, f"{kind} {name} {sent:.3f} {time.time():.3f}\n".encode())
    except (OSError, http.client.HTTPException):
        pass
    finally:
        connection.close()


for number in itertools.count():
    kind = "upload" if number % 3 == 0 else "notes"
    threading.Thread(target=send, args=(kind, f"n{os.getpid()}x{number}"), daemon=True).start()
    time.sleep(interval)
