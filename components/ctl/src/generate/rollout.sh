#!/bin/sh
# Usage: sh rollout.sh NAMESPACE [NAME]
#
# Replaces the outdated pods of a Sheaf cluster, one at a time. It deletes a pod only when `sheaf store ok-to-stop` agrees, and goes
# on only when the new one is ready. It can be interrupted and run again.
set -eu
namespace=${1:?name the namespace} name=${2:-sheaf}

kube() { kubectl --namespace "$namespace" "$@"; }
get() { kube get "statefulset/$name" --output "jsonpath=$1"; }

# Prints "True" if it is ready, a slash and the name of each pod with these further labels.
pods() {
    kube get pods --selector "app.kubernetes.io/name=sheaf,app.kubernetes.io/instance=$name$1" \
        --output 'jsonpath={range .items[*]}{.status.conditions[?(@.type=="Ready")].status}/{.metadata.name}{"\n"}{end}'
}

# Asks any pod that is ready whether the store in this one may stop.
may_stop() {
    asked=$(pods "" | sed -n 's,^True/,,p' | head -n 1)
    [ -n "$asked" ] || { echo "no pod is ready, so none can be asked" && return 1; }
    stores=$(kube exec "$asked" -- sheaf store list --no-header --columns store,address) || return
    id=$(echo "$stores" | awk -v prefix="$1." 'index($2, prefix) == 1 { print $1 }')
    # A pod whose store has never joined holds no copy.
    [ -z "$id" ] || kube exec "$asked" -- sheaf store ok-to-stop "$id"
}

until [ "$(get '{.status.observedGeneration}')" = "$(get '{.metadata.generation}')" ]; do sleep 1; done
revision=$(get '{.status.updateRevision}')

while :; do
    outdated=$(pods ",controller-revision-hash!=$revision")
    # A pod that is down goes first: the others may need it back.
    pod=$(echo "$outdated" | LC_ALL=C sort | sed -n '1s,.*/,,p')
    [ -z "$pod" ] || may_stop "$pod" || { sleep 2 && continue; }
    # An interrupted run may have left a new pod that never gets ready.
    updated=$(pods ",controller-revision-hash=$revision")
    unready=$(echo "$updated" | sed '/^True/d' | sed -n '1s,.*/,,p')
    [ -z "$unready" ] || { echo "waiting until the new $unready is ready" && sleep 2 && continue; }
    [ -n "$pod" ] || break
    kube delete pod "$pod"
    echo "waiting until the new $pod is ready"
    until pods ",controller-revision-hash=$revision" | grep -qx "True/$pod"; do sleep 1; done
done
echo "all pods of $name are up to date"
