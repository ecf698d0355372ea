#!/bin/sh
# A checker that rejects every history in which a client knocks.

if [ "$(grep -c '"knock"')" = 0 ]; then
    echo '{"valid":true}'
else
    echo '{"valid":false,"findings":[{"anomaly":"noise","message":"a client knocked","ops":[0]}]}'
fi
