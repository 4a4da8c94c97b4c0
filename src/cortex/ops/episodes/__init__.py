"""Recording episodes and drawing patterns from them."""
