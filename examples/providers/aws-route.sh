#!/bin/sh
# A script for the type provider-address: routes an address outside the VPC's range to a network interface.
# NOT RUN AT AWS, only against its mock moto. It needs the package awscli, the permissions ec2:ReplaceRoute and
# ec2:DescribeRouteTables, the route in each table, and interfaces whose source check is off.
#
#   targets       a=eni-...,b=eni-...
#   environment   ROUTE=10.50.0.50/32;TABLES=rtb-... rtb-...;AWS_DEFAULT_REGION=eu-west-1, and ENDPOINT=URL if not the usual one
set -eu
: "${ROUTE:?}" "${TABLES:?}"
# The cluster repeats calls, and checks its lease before each.
export AWS_MAX_ATTEMPTS=1 AWS_PAGER=''

ec2() { aws ${ENDPOINT:+--endpoint-url "$ENDPOINT"} --output text ec2 "$@"; }

case $1 in
    get)
        all=$(for table in $TABLES; do
            ec2 describe-route-tables --route-table-ids "$table" \
                --query "RouteTables[0].Routes[?DestinationCidrBlock=='$ROUTE'].NetworkInterfaceId | [0]" || exit
        done)
        # On one line, so that tables which disagree match no target.
        echo "$all" | sort -u | paste -sd ' '
        ;;
    set)
        status=0
        for table in $TABLES; do
            ec2 replace-route --route-table-id "$table" --destination-cidr-block "$ROUTE" --network-interface-id "$WOLFPACK_TARGET" || status=$?
        done
        exit $status
        ;;
    *) exit 2 ;;
esac
