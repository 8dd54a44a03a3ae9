# An application with PostgreSQL, a migration, named volumes and a password in `.env`.
x-common: &common
  image: application
  pull_policy: never
  environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: "${PASSWORD}"}

services:
  web:
    <<: *common
    command: gunicorn --bind :8000 'applications:wiki()'
    volumes: ["/usr:/usr:ro", "uploads:/uploads"]
    networks: [front, back]
    depends_on:
      migrate: {condition: service_completed_successfully}
    restart: unless-stopped
  migrate:
    <<: *common
    command: psql -c 'create table if not exists pages (number int)'
    volumes: ["/usr:/usr:ro"]
    networks: [back]
    depends_on:
      db: {condition: service_healthy}
  db:
    <<: *common
    user: postgres
    working_dir: /var/lib/postgresql
    command:
      - sh
      - -ec
      - |
        export PATH="$$PATH:/usr/lib/postgresql/17/bin"
        if [ ! -d data ]; then
          echo "$$PGPASSWORD" > /tmp/password
          initdb --no-sync --auth password --pwfile /tmp/password data
          echo host all all all password >> data/pg_hba.conf
        fi
        exec postgres -D data -h '*' -k /tmp
    stop_signal: SIGINT
    healthcheck: {test: pg_isready -h localhost, interval: 2s, retries: 100}
    volumes: ["/usr:/usr:ro", "db:/var/lib/postgresql"]
    networks: [back]
    restart: unless-stopped

networks: {front: , back: }
volumes: {db: , uploads: }
