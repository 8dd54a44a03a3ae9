redis = {
  name: "jobs",
  sentinels: ENV.fetch("KV_MEMBERS").split(",").map { |member| "redis://#{member}" },
  timeout: 3,
  reconnect_attempts: [0, 0.1, 0.25, 0.5, 1]
}
Sidekiq.configure_server { |config| config.redis = redis }
Sidekiq.configure_client { |config| config.redis = redis }
