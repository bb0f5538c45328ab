"""Views of what users own."""
