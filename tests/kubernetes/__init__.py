"""The image and the Helm chart on a real Kubernetes: `make test-kubernetes`."""
