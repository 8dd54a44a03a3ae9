# Functions for the guest's part of `cargo xtask vm power-cuts`; the host adds the steps behind
# them. $outlive is the command, $work a folder of the host: the file `acknowledged` in it says what
# was begun and what was promised, and the cuts of power note its length.
set -eu
export OUTLIVE_CONTEXT=/tmp/context.json

# Starts the unit and returns when it is ready.
serve() {
    rm -f /tmp/ready
    mkfifo /tmp/ready
    "$outlive" serve --media dax:/dev/dax0.0 --trust /tmp/trust --json > /tmp/ready &
    unit=$!
    read -r ready < /tmp/ready
}

# What a loss of power does to the unit's process, without one.
restart() {
    kill -9 $unit
    wait $unit 2> /dev/null || true
    serve
}

# step NUMBER COMMAND...: one step of the scenario. When the command has succeeded, everything it
# did is promised to be persistent.
step() {
    local number=$1
    shift
    echo "begun $number" >> "$work/acknowledged"
    "$@" > /dev/null
    echo "done $number" >> "$work/acknowledged"
}

serve
