# A cluster of three voters and two workers on one host. docs/start/containers.md has the steps.
x-node: &node
  image: ${RIFTMESH_IMAGE:-riftmesh}
  restart: unless-stopped

# Three empty voters found the cluster together. One that has lost its volume waits to be added.
x-voter: &voter
  <<: *node
  entrypoint:
    [riftmesh, node, run, --seeds, "a,b,c", --credential, /secret/cluster.credential, --bootstrap-expect, "3"]

services:
  credential:
    image: ${RIFTMESH_IMAGE:-riftmesh}
    profiles: [once]
    command: [cluster, create]
    volumes: ["secret:/data"]
  a:
    <<: *voter
    command: [--name, a, --api, "0.0.0.0:7443"]
    ports: ["127.0.0.1:7443:7443"]
    volumes: ["a:/data", "secret:/secret:ro"]
  b:
    <<: *voter
    command: [--name, b]
    volumes: ["b:/data", "secret:/secret:ro"]
  c:
    <<: *voter
    command: [--name, c]
    volumes: ["c:/data", "secret:/secret:ro"]
  worker:
    <<: *node
    command: [node, run, --seeds, "a,b,c"]
    environment:
      RIFTMESH_JOIN: ${WORKER_TOKEN:-}
    deploy:
      replicas: 2

volumes:
  secret:
  a:
  b:
  c:
