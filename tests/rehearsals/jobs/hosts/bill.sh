#!/usr/bin/env bash
# The command of a crontab line. It notes SIGTERM, and obeys it only if the ledger orders that.
outcome=billed
trap 'outcome=stopped' TERM
exec 3<>"/dev/tcp/${LEDGER/://}"
echo "$HOST $$ $QUORATE_PERIOD $QUORATE_ATTEMPT" >&3
read -r order <&3
if [[ $order == ignore ]]; then
    trap '' TERM
    read -r order <&3
fi
case $order in
bill) outcome=billed ;;
check) ;;
*) outcome=failed ;;
esac
printf %s "$outcome" >&3
[[ $outcome == billed ]]
