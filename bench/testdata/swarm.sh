# compose does with Swarm what the commands of Compose do, and waits for the same results.
compose() {
	local stack=--filter=label=com.docker.stack.namespace=bench
	case $1 in
	up)
		docker stack deploy -c "$COMPOSE_FILE" bench
		until [[ $(docker ps -q "$stack" | wc -l) == $(grep -c image: "$COMPOSE_FILE") ]]; do sleep 0.2; done
		;;
	down)
		docker stack rm bench
		while [[ -n $(docker ps -aq "$stack") || -n $(docker network ls -q "$stack") ]]; do sleep 0.2; done
		;;
	ps) docker stack ps bench ;;
	logs) docker service logs "bench_$2" ;;
	exec) docker exec "$(docker ps -q --filter "name=bench_$3")" "${@:4}" ;;
	*) return 127 ;;
	esac
}
