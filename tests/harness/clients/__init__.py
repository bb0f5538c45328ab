"""Fake and in-process masters for the command line and the SDKs."""
