"""The API for operators and users, over gRPC and HTTP."""
