"""Asks the drivers of GPUs about their devices."""
