"""The suite `month`: what hooks show after a month of agent sessions."""
