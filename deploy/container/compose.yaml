# A cluster of three voters and two workers on one host. docs/start/containers.md has the steps.
x-node: &node
  image: ${RIFTMESH_IMAGE:-riftmesh}
  restart: unless-stopped

services:
  a:
    <<: *node
    command: [node, run, --name, a, --found, compose, --api, "0.0.0.0:7443"]
    ports: ["127.0.0.1:7443:7443"]
    volumes: ["a:/data"]
  b:
    <<: *node
    command: [node, run, --name, b, --role, voter, --seeds, "a,b,c"]
    environment:
      RIFTMESH_JOIN: ${B_TOKEN:-}
    volumes: ["b:/data"]
  c:
    <<: *node
    command: [node, run, --name, c, --role, voter, --seeds, "a,b,c"]
    environment:
      RIFTMESH_JOIN: ${C_TOKEN:-}
    volumes: ["c:/data"]
  worker:
    <<: *node
    command: [node, run, --seeds, "a,b,c"]
    environment:
      RIFTMESH_JOIN: ${WORKER_TOKEN:-}
    deploy:
      replicas: 2

volumes:
  a:
  b:
  c:
