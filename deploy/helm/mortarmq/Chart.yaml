apiVersion: v2
name: mortarmq
description: A job queue and event log that acknowledges nothing before a majority has synced it
type: application
home: https://github.com/mortarmq/mortarmq
kubeVersion: ">=1.25.0-0"
# The chart that comes with a release has its version in both.
version: 0.0.0
appVersion: latest
