"""The Mesos v1 API over HTTP: calls, streams and large responses, compared with gRPC."""
