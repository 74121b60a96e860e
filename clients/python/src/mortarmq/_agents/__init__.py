"""The parts of the adapter for Pydantic AI. Only `mortarmq.pydantic_ai` imports them."""
