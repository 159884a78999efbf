# Kafka and two instances of the service of docs/service.md, on one machine:
#   export MILLSTREAM_HTTP_TOKEN="$(openssl rand -hex 32)"
#   docker compose --file deploy/compose.yaml up --build
# To send a purchase:
#   echo '1:{"product":"tea","cents":300}' | docker compose --file deploy/compose.yaml exec --no-TTY kafka \
#     /opt/kafka/bin/kafka-console-producer.sh --bootstrap-server kafka:9092 --topic purchases \
#     --property parse.key=true --property key.separator=:
services:
  kafka:
    image: apache/kafka:4.4.0
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
    healthcheck:
      test: ["CMD-SHELL", "/opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --list"]
      interval: 5s
      timeout: 10s
      retries: 20

  topics:
    build: &build
      context: ..
      dockerfile: deploy/Dockerfile
    command: ["create-topics"]
    environment:
      MILLSTREAM_BOOTSTRAP_SERVERS: kafka:9092
    depends_on:
      kafka:
        condition: service_healthy

  # Serves the web UI: http://localhost:8080, with any user name and the token as the password
  first: &instance
    build: *build
    environment: &settings
      MILLSTREAM_BOOTSTRAP_SERVERS: kafka:9092
      MILLSTREAM_APPLICATION_SERVER: first:8080
      MILLSTREAM_HTTP_TOKEN: ${MILLSTREAM_HTTP_TOKEN:?set it to a random text}
    hostname: first
    ports: ["127.0.0.1:8080:8080"]
    read_only: true
    volumes: ["first:/state"]
    # To hand over its tasks and finish the last commit.
    stop_grace_period: 60s
    depends_on:
      topics:
        condition: service_completed_successfully

  second:
    <<: *instance
    environment:
      <<: *settings
      MILLSTREAM_APPLICATION_SERVER: second:8080
    hostname: second
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["second:/state"]

volumes:
  first:
  second:
