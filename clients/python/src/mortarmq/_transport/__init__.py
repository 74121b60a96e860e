"""Requests over HTTP: addresses, credentials, failover and retries. It knows no jobs."""
