"""`python -m mortarmq`: a worker whose handlers run in supervised processes, and `sync`."""
