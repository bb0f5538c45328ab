"""gRPC and HTTP servers with their guards, clients, enrollment, and leader discovery."""
