"""The gRPC and HTTP APIs for jobs."""
