#!/bin/sh
# Replaces the pods of a cluster that have an outdated image or outdated settings, one at a time.
# A ready node is only stopped while all nodes are ready. Kubernetes then replaces the gateways,
# and the script waits for that. Interrupt and repeat this at any time.
set -eu
name=${1:?"usage: $0 STATEFULSET [options of kubectl, such as --namespace]"}
shift

# Asks for an eviction, which Kubernetes refuses if the disruption budget does not allow it.
evict() {
    pod=$1
    shift
    printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$pod" |
        kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1
}

# Exits if a running node is older than the previous release.
require_supported_nodes() {
    oldest=1.1.0
    running=--field-selector=status.phase=Running
    for pod in $(kubectl "$@" get pods --selector "$labels" -o name "$running"); do
        if ! found=$(kubectl "$@" exec "$pod" -- raftcache --version 2>/dev/null); then
            echo "warning: $pod did not tell its release, which must be $oldest or later" >&2
            continue
        fi
        release=${found#raftcache }
        printf '%s\n' "$oldest" "$release" | sort -c -t . -k 1,1n -k 2,2n -k 3,3n 2>/dev/null || {
            echo "${pod#pod/} runs $release; nodes older than $oldest can't run beside this" \
                "release: stop all nodes, and start them with the new release" \
                "(see docs/operate/upgrade.md)" >&2
            exit 78
        }
    done
}

# Reads the pods of the nodes, and prints `done`, `replace POD`, or what to wait for.
next_node_step() {
    awk -v revision="$revision" -v replicas="$replicas" '
        NF == 0 { next }
        { pods++; is_ready = $3 == "<none>" && $4 == "True" }
        !is_ready { unready = unready " " $1 }
        $2 != revision && $3 == "<none>" { if (is_ready) ready = $1; else broken = $1 }
        END {
            if (broken) print "replace " broken
            else if (unready) print "waiting for pods that are not ready:" unready
            else if (pods != replicas) print "waiting for " replicas " pods"
            else if (ready) print "replace " ready
            else print "done"
        }'
}

# Reads the running pods of the gateways, and prints `done`, or what to wait for.
next_gateway_step() {
    running=$(grep -c . || :)
    if [ "$gateway_generation" != "$gateway_observed" ]; then
        echo "waiting until Kubernetes has seen the change"
    elif [ "$wanted" = 0 ]; then
        echo done
    elif [ "$updated $existing $available" != "$wanted $wanted $wanted" ]; then
        echo "waiting for new gateways to be ready; \`kubectl describe pods\` shows their problems"
    elif [ "$running" != "$wanted" ]; then
        echo "waiting for old gateways to stop"
    else
        echo done
    fi
}

of_gateways='A:metadata.generation,B:status.observedGeneration,C:spec.replicas'
of_gateways="$of_gateways,D:status.updatedReplicas,E:status.replicas,F:status.availableReplicas"
of_set='A:metadata.namespace,B:spec.replicas,C:metadata.generation,D:status.observedGeneration'
of_set="$of_set,E:status.updateRevision"
of_pod='A:metadata.name,B:metadata.labels.controller-revision-hash,C:metadata.deletionTimestamp'
of_pod="$of_pod"',D:status.conditions[?(@.type=="Ready")].status'
labels="app.kubernetes.io/name=raftcache,app.kubernetes.io/instance=$name"
gateway_labels="app.kubernetes.io/name=raftcache-gateway,app.kubernetes.io/instance=$name"
require_supported_nodes "$@"
said=
while :; do
    found=$(kubectl "$@" get deployment "$name-gateway" --ignore-not-found --no-headers \
        -o "custom-columns=$of_gateways")
    read -r gateway_generation gateway_observed wanted updated existing available <<END
$found
END
    found=$(kubectl "$@" get statefulset "$name" --no-headers -o "custom-columns=$of_set")
    read -r namespace replicas generation observed revision <<END
$found
END
    pods=$(kubectl "$@" get pods --selector "$labels" --no-headers -o "custom-columns=$of_pod")
    step=$(echo "$pods" | next_node_step)
    [ "$generation" = "$observed" ] || step="waiting until Kubernetes has seen the change"
    if [ "$step" = done ] && [ -n "$wanted" ]; then
        pods=$(kubectl "$@" get pods --selector "$gateway_labels" -o name \
            --field-selector status.phase=Running)
        step=$(echo "$pods" | next_gateway_step)
    fi
    case $step in
    done)
        echo "all $replicas pods${wanted:+ and $wanted gateways} are up to date and ready"
        exit 0
        ;;
    replace*)
        pod=${step#replace }
        answer=$(evict "$pod" "$@") && step="replacing $pod" || case $answer in
        *TooManyRequests* | *NotFound* | *Conflict*) step="waiting to replace $pod: $answer" ;;
        *) echo "$pod was not replaced: $answer" >&2 && exit 1 ;;
        esac
        ;;
    esac
    [ "$step" = "$said" ] || echo "$step"
    said=$step
    sleep 1
done
