"""The job that a handler sees, and the replay of its steps, children and waits."""
