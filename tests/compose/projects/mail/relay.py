"""relay.py SERVER SOURCE: prints whether the server accepts a recipient in another domain. Sends no message."""

import smtplib
import sys

try:
    with smtplib.SMTP(sys.argv[1], local_hostname="stranger.test", timeout=5, source_address=(sys.argv[2], 0)) as server:
        server.helo()
        server.mail("stranger@stranger.test")
        print("relayed" if server.rcpt("someone@elsewhere.test")[0] == 250 else "denied")
except OSError:
    print("closed")
