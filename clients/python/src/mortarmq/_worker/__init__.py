"""Leases jobs, and runs their handlers in this process."""
