"""Jobs as bytes: the backend that stores them, publishes, and the handles of jobs."""
