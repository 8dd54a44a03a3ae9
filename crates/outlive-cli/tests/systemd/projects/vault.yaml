# One container with SQLite in a folder of the project, and its variables in a file.
services:
  web:
    image: application
    pull_policy: never
    container_name: vault
    command: gunicorn --bind :8000 'sets:sqlite()'
    working_dir: /data
    env_file: .env
    volumes: ["/usr:/usr:ro", {type: bind, source: ./data, target: /data}]
    secrets: [token]
    restart: always

secrets:
  token: {file: .env}
