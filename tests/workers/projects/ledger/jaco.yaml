deployment: ledger
volumes:
  pgdata: {copies: 2, size: 256m}
