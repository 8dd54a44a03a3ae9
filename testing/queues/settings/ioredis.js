exports.connection = {
  name: "jobs",
  sentinels: process.env.KV_MEMBERS.split(",").map((member) => {
    const [host, port] = member.split(":");
    return { host, port: Number(port) };
  }),
  failoverDetector: true,
  sentinelCommandTimeout: 1000,
  maxRetriesPerRequest: null,
  retryStrategy: () => 100,
};
