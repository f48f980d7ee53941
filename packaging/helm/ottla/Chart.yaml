apiVersion: v2
name: ottla
description: A cluster of Ottla, Apache Kafka in one binary
type: application
# packaging/build replaces both with the binary's version.
version: 1.2.0
appVersion: 1.2.0
