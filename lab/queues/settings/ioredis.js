exports.connection = {
  name: "jobs",
  sentinels: process.env.KV_MEMBERS.split(",").map((member) => {
    const [host, port] = member.split(":");
    return { host, port: Number(port) };
  }),
  failoverDetector: true,
  sentinelCommandTimeout: 1000,
  sentinelReconnectStrategy: () => 500,
  socketTimeout: 15000, // BullMQ blocks for up to 10 s.
  maxRetriesPerRequest: null,
  retryStrategy: () => 100,
};
