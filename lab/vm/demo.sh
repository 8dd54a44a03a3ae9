# Run in the guest with $outlive: primaries are killed while the pair commits by RDMA to persistent
# memory; nothing is lost, nothing done twice.
set -eu
"$outlive" --rdma on demo --media dax:/dev/dax0.0,format --host 10.1.1.1 --kills 3 --seconds 20 --clients 2
