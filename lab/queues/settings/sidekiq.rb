members = ENV.fetch("KV_MEMBERS").split(",")
redis = {
  name: "jobs",
  sentinels: members.map { |member| { url: "redis://#{member}", reconnect_attempts: 0 } },
  timeout: 3,
  reconnect_attempts: [0.25] * 40
}
Sidekiq.configure_server { |config| config.redis = redis }
Sidekiq.configure_client { |config| config.redis = redis }
