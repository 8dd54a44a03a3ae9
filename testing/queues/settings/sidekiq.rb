redis = {
  name: "jobs",
  sentinels: ENV.fetch("KV_MEMBERS").split(",").map { |member| "redis://#{member}" },
  timeout: 3,
  reconnect_attempts: [0.2]
}
Sidekiq.configure_server { |config| config.redis = redis }
Sidekiq.configure_client { |config| config.redis = redis }
