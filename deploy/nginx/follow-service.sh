#!/bin/sh
# Tells nginx where the instances of a service are: follow-service.sh JOB MASTERS FILE
#
#   JOB      name of the service, submitted with `ports` and, better, with `health`
#   MASTERS  HTTP addresses of the masters, such as 10.0.0.1:5050,10.0.0.2:5050. If they require a
#            certificate, as after `trimast init`, run `trimast proxy --port 5050` and pass 127.0.0.1:5050
#   FILE     gets `upstream JOB {...}`, such as /etc/nginx/conf.d/upstream-web.conf
#
# Needs curl and jq. NGINX_COMMAND is the command to reload, if it is not `nginx`.
job=$1 masters=$(echo "$2" | tr , ' ') file=$3 version=

changed_addresses() {
    for master in $masters; do
        curl -fsS --connect-timeout 1 -m 70 "http://$master/v1/jobs/$job/addresses?wait=$version" &&
            return
    done
    return 1
}

while true; do
    found=$(changed_addresses) || {
        sleep 1
        continue
    }
    version=$(echo "$found" | jq -r .version)
    {
        echo "upstream $job {"
        echo "$found" | jq -r '.addresses[] | "    server \(.address);"'
        # nginx refuses an upstream without a server.
        echo "    server 127.0.0.1:1 down;"
        echo "}"
    } >"$file"
    ${NGINX_COMMAND:-nginx} -s reload
done
