# shellcheck shell=sh
# An Elastic IP of AWS, through the command `aws`. ADDRESS is its allocation ID. The instance must have one network interface.

export AWS_EC2_METADATA_DISABLED="${AWS_EC2_METADATA_DISABLED:-true}" AWS_MAX_ATTEMPTS=1 AWS_PAGER=''

# Of an error, only its code is shown, because the rest can name the credentials.
ec2() {
    command -v aws >/dev/null || fail "the command aws is not installed"
    printed=$(timeout "$TIMEOUT" aws ec2 "$@" --output text ${API_URL:+--endpoint-url "$API_URL"} 2>&1) || {
        status=$?
        code=$(printf '%s\n' "$printed" | sed -n 's/.*An error occurred (\([A-Za-z0-9.]*\)).*/\1/p')
        fail "the provider's API has failed: ${code:-aws has exited with status $status; check the network, the credentials and AWS_DEFAULT_REGION}"
    }
    printf '%s\n' "$printed" | tail -n 1
}

owner() {
    ec2 describe-addresses --allocation-ids "$ADDRESS" --query 'Addresses[0].InstanceId'
}

# The call is synchronous, but a read may not show its result at once.
assign() {
    ec2 associate-address --allocation-id "$ADDRESS" --instance-id "$SERVER_ID" --allow-reassociation >/dev/null && sleep 2
}
