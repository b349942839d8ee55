# A cluster of three nodes, for clients on 127.0.0.1:1883, :1885 and :1887. Their sessions are in the
# replicated log.
#
#   (umask 077; echo SHOAL_CLUSTER_SECRET=$(openssl rand -hex 32) >>examples/deploy/docker/.env)   # once
#   docker compose -f examples/deploy/docker/compose.yml up --build
#   docker compose -f examples/deploy/docker/compose.yml exec shoal1 /shoalctl status
#   docker compose -f examples/deploy/docker/compose.yml exec shoal1 /shoalctl users add NAME --rule 'allow both devices/%u/#'
#
# "/shoalctl dashboard" prints a link to the dashboard of shoal1, on 127.0.0.1:8080.
x-node: &node
  image: shoal
  pull_policy: never # shoal1 builds it for all three
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  SHOAL_CONF: /etc/shoal/shoal.yml
  SHOAL_MQTT_TCP: ":1883"
  SHOAL_MQTT_WS: ":1882"
  SHOAL_MQTT_HTTP: ":8080"
  SHOAL_MQTT_INFO_TOKEN: ${SHOAL_TOKEN:-}
  SHOAL_CLUSTER_SECRET: ${SHOAL_CLUSTER_SECRET:?the nodes need a secret; see the top of compose.yml}
  SHOAL_CLUSTER_BIND_ADDR: 0.0.0.0
  SHOAL_CLUSTER_MEMBERS: shoal1:7946,shoal2:7946,shoal3:7946
  SHOAL_CLUSTER_RAFT_EXPECT: "3"
  SHOAL_DATA_DIR: /data
  SHOAL_STORAGE: disk
  SHOAL_DRAIN_TIMEOUT: 20s

services:
  shoal1:
    <<: *node
    build: {context: ../../.., dockerfile: examples/deploy/docker/Dockerfile}
    environment: {<<: *environment, SHOAL_CLUSTER_NODE_NAME: shoal1}
    ports: ["127.0.0.1:1883:1883", "127.0.0.1:1882:1882", "127.0.0.1:8080:8080"]
    volumes: ["data1:/data", "./shoal.yml:/etc/shoal/shoal.yml:ro"]
  shoal2:
    <<: *node
    environment: {<<: *environment, SHOAL_CLUSTER_NODE_NAME: shoal2}
    ports: ["127.0.0.1:1885:1883", "127.0.0.1:1886:1882"]
    volumes: ["data2:/data", "./shoal.yml:/etc/shoal/shoal.yml:ro"]
  shoal3:
    <<: *node
    environment: {<<: *environment, SHOAL_CLUSTER_NODE_NAME: shoal3}
    ports: ["127.0.0.1:1887:1883", "127.0.0.1:1888:1882"]
    volumes: ["data3:/data", "./shoal.yml:/etc/shoal/shoal.yml:ro"]

volumes: {data1: {}, data2: {}, data3: {}}
