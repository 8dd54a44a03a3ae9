"""Celery's settings."""

from members import MEMBERS, SENTINEL_KWARGS, TIMEOUTS

broker_url = result_backend = ";".join(f"sentinel://{member}" for member in MEMBERS)
result_backend_transport_options = {"master_name": "jobs", "sentinel_kwargs": SENTINEL_KWARGS}
broker_transport_options = {
    **result_backend_transport_options,
    **TIMEOUTS,
    "health_check_interval": 5,
    "visibility_timeout": 3600,  # It must exceed your longest task and your longest countdown.
}
broker_connection_max_retries = None
broker_channel_error_retry = True
redis_socket_timeout = 5
result_backend_always_retry = True
task_acks_late = True
