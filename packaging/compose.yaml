# Three nodes without authentication. Clients use localhost:19092 on the host, and ottla-1:9092 in other containers.
name: ottla

x-node: &node
  image: ${OTTLA_IMAGE:-ottla:latest}
  restart: unless-stopped
  stop_grace_period: 1m
  healthcheck:
    test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:9644/readyz"]
    interval: 5s
    retries: 12

x-environment: &environment
  CLUSTER_ID: b3R0bGEtY29tcG9zZS0wMQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@ottla-1:9093,2@ottla-2:9093,3@ottla-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_OTTLA_HTTP_ADDRESS: 0.0.0.0:9644

services:
  ottla-1:
    <<: *node
    hostname: ottla-1
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["data-1:/var/lib/kafka/data"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://ottla-1:9092,HOST://localhost:19092

  ottla-2:
    <<: *node
    hostname: ottla-2
    ports: ["127.0.0.1:29092:9094"]
    volumes: ["data-2:/var/lib/kafka/data"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://ottla-2:9092,HOST://localhost:29092

  ottla-3:
    <<: *node
    hostname: ottla-3
    ports: ["127.0.0.1:39092:9094"]
    volumes: ["data-3:/var/lib/kafka/data"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://ottla-3:9092,HOST://localhost:39092

volumes:
  data-1:
  data-2:
  data-3:
