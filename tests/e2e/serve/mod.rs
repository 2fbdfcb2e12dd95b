//! Tests of `serve`, of its routes on nodes, and of `engine:` players.
