"""What a factory and its commands exchange, the names that never change, and the client."""
