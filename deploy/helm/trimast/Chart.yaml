apiVersion: v2
name: trimast
description: A cluster manager and job scheduler whose jobs keep running when its leader fails
type: application
version: 3.0.0
appVersion: 3.0.0
kubeVersion: ">=1.30.0-0"
