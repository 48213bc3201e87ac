# A three-server Quorate ensemble. Clients connect to 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183.
#
# Bootstrap it once:
#
#   for server in zk1 zk2 zk3; do docker compose run --rm "$server" quorate bootstrap --container; done
#
# Start it with `docker compose up -d`. After the bootstrap, a server with an empty volume can only
# join the ensemble, so a lost or unmounted volume never creates a second one.
name: quorate

x-environment: &environment
  ZOO_SERVERS: server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181
  ZOO_CFG_EXTRA: db.autocreate=false

x-server: &server
  image: ${QUORATE_IMAGE:-quorate:0.7.0}
  restart: unless-stopped
  stop_grace_period: 60s
  healthcheck:
    test: [CMD, zkServer.sh, status]
    interval: 10s

services:
  zk1:
    <<: *server
    hostname: zk1
    environment:
      <<: *environment
      ZOO_MY_ID: "1"
    ports: ["127.0.0.1:2181:2181"]
    volumes: ["zk1:/data"]
  zk2:
    <<: *server
    hostname: zk2
    environment:
      <<: *environment
      ZOO_MY_ID: "2"
    ports: ["127.0.0.1:2182:2181"]
    volumes: ["zk2:/data"]
  zk3:
    <<: *server
    hostname: zk3
    environment:
      <<: *environment
      ZOO_MY_ID: "3"
    ports: ["127.0.0.1:2183:2181"]
    volumes: ["zk3:/data"]

volumes:
  zk1:
  zk2:
  zk3:
