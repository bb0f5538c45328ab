"""The autopilot, which steers the set of voting masters toward a wanted size."""
