# The same three nodes, with their sessions in a shared Redis:
#
#   docker compose -f examples/deploy/docker/compose.yml -f examples/deploy/docker/compose.redis.yml up --build
x-redis: &redis
  environment:
    SHOAL_STORAGE: redis
    SHOAL_REDIS_OPTIONS_ADDR: redis:6379
  depends_on: [redis]

services:
  shoal1: *redis
  shoal2: *redis
  shoal3: *redis
  redis:
    image: redis:7
    command: [redis-server, --appendonly, "yes", --appendfsync, everysec]
    restart: unless-stopped
    volumes: ["redis:/data"]

volumes: {redis: {}}
