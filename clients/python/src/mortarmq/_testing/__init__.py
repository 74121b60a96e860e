"""What stands in for the broker and the worker during `App.testing`."""
