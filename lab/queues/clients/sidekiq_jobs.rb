# Sidekiq's job. As a program, it enqueues the job. For the events, see `events.py`.
require "sidekiq"
require "sidekiq/api"
require_relative "../settings/sidekiq" unless ENV.key?("REDIS_URL")

# The test reads the log while the worker runs.
$stdout.sync = true

PAUSE_SECONDS = 0.02
MAX_BACKLOG = 20

def record(*words) = File.write("events", "sidekiq #{words.join(" ")}\n", mode: "a")

class Work
  include Sidekiq::Job

  def perform(job) = record("ran", job, Thread.current.object_id)
end

class Delayed
  include Sidekiq::Job

  def perform(number) = record("used", number)
end

unless Sidekiq.server?
  (0..).each do |number|
    sleep PAUSE_SECONDS
    next if Sidekiq::Queue.new.size >= MAX_BACKLOG

    Work.perform_async("job-#{number}")
    record("acknowledged", "job-#{number}")
    next unless (number % 20).zero?

    Delayed.perform_in(0.1, number)
    record("scheduled", number)
  rescue RedisClient::Error => error
    warn error.inspect
  end
end
