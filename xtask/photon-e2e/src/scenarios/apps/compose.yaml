services:
  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    volumes: ["rows:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1]
      start_period: 10m
      start_interval: 5s
  migrate:
    image: registry.example.org:5000/web:1
    command: [python3, /app/web.py, migrate]
    environment:
      MIGRATION: create table if not exists orders (id bigint primary key)
    secrets: [password]
    volumes: [".:/app"]
    depends_on:
      db: { condition: service_healthy }
  web:
    image: registry.example.org:5000/web:1
    command: [python3, /app/web.py]
    ports: ["8080:8080"]
    secrets: [password]
    volumes: [".:/app"]
    depends_on:
      migrate: { condition: service_completed_successfully }
volumes:
  rows:
secrets:
  password: { environment: PASSWORD }
