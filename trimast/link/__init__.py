"""The protocol between masters and agents: converts values to its messages, and back."""
