#!/bin/bash
# Lends a Slurm allocation to a cluster as a worker, until its time is over or it has had no job for ten minutes:
#
#   sbatch --array=1-8 deploy/worker.sbatch TOKEN_FILE [options of `riftmesh node run`]
#
#SBATCH --job-name=riftmesh
#SBATCH --cpus-per-task=8
#SBATCH --mem=16G
#SBATCH --time=04:00:00
#SBATCH --signal=B:TERM@120
set -u
token="${1:?give the file with the join token}"
data="$(mktemp -d)" || exit
trap 'rm -rf "$data"' EXIT

# Several allocations may share a machine.
port=$((20000 + SLURM_JOB_ID % 10000))
riftmesh node run --join "@$token" --dir "$data" --name "slurm-$SLURM_JOB_ID" --slots "$SLURM_CPUS_PER_TASK" \
    --listen "0.0.0.0:$port" --http "127.0.0.1:$port" --leave-when-idle 10m --stop-grace 55s "${@:2}" &
node=$!
# The node saves its jobs and hands over its files before its folder goes.
trap 'kill "$node"; wait "$node"; exit' TERM
wait "$node"
status=$?
exit $((status == 5 ? 0 : status))
