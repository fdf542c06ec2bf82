package keys

// serviceKeys returns the rows for the keys of a service. The keys of a pre_start hook have the same rows.
func serviceKeys() []row {
	return []row{
		{works, "image entrypoint command working_dir tty stdin_open", "The container. It gets no token for the API.", "", ""},
		{works, "pull_policy", "`up` pulls; a restart or a reboot never does.", "", ""},
		{works, "platform", "Must be the node's: nothing is emulated.", "", ""},
		{works, "build build.{context,dockerfile,dockerfile_inline,args,target,labels,no_cache,pull,network,extra_hosts,shm_size} " +
			"build.{cache_from,cache_to,no_cache_filter,entitlements,tags,additional_contexts,ssh,secrets} build.secrets.{source,target}",
			"`up` calls `docker build` or `podman build`, and imports the image.", "", ""},
		{works, "environment env_file env_file.{path,format,required}", "A Secret. A change replaces the pod.", "", ""},
		{works, "secrets secrets.{source,target,mode} configs configs.{source,target,mode}",
			"Read-only files from a Secret, of at most 1 MiB. `mode` applies unless the source is a file or an owner is set.", "", ""},
		{works, "user group_add", "Names are looked up in the image.", "", ""},
		{works, "cap_add cap_drop privileged read_only", "The security context, within the namespace's Pod Security level.", "", ""},
		{works, "security_opt", "`no-new-privileges`, `apparmor`, `seccomp=unconfined` and `label=disable`. " +
			"Other labels give a warning, and other options are refused.", "", ""},
		{works, "sysctls", "The pod's sysctls. Unsafe ones need the setting `allowed-unsafe-sysctls`.", "", ""},
		{works, "userns_mode uts", "Only `host`.", "", ""},
		{works, "init pid ipc", "`init` shares the pod's process namespace. `pid` and `ipc` may be `host`, " +
			"or name a service or container of the same pod.", "", ""},
		{works, "cpus cpu_quota cpu_period mem_limit deploy deploy.resources deploy.resources.limits deploy.resources.limits.{cpus,memory}",
			"Limits. As in Docker, a limit reserves nothing.", "", ""},
		{works, "mem_reservation deploy.resources.reservations deploy.resources.reservations.{cpus,memory}",
			"Requests. Unlike in Docker, the pod waits until its node has that much room.", "", ""},
		{works, "shm_size tmpfs", "As in Docker. Options such as `suid` and `dev` give a warning.", "", ""},
		{works, "pids_limit deploy.resources.limits.pids", "As in Docker, within the node's own limit.", "", ""},
		{works, "devices devices.{source,target,permissions} ulimits ulimits.*.{soft,hard} stop_signal",
			"The annotation `wherry.dev/container-options`. A device may be a CDI name, such as `nvidia.com/gpu=0`.", "", ""},
		{works, "gpus gpus.{driver,count,device_ids,capabilities} deploy.resources.reservations.devices " +
			"deploy.resources.reservations.devices.{driver,count,device_ids,capabilities}",
			"CDI devices, for the drivers `nvidia` and `cdi`. As in Docker, services can share a GPU.", "", ""},
		{works, "hostname domainname dns_opt dns_search extra_hosts", "As in Docker. `host-gateway` is the node's address.", "", ""},
		{works, "dns", "The resolvers for the names outside the service's networks. The first three count.", "", ""},
		{works, "stop_grace_period", "The grace period; 10 s by default.", "", ""},
		{works, "post_start post_start.{command,environment,working_dir,user} pre_stop pre_stop.{command,environment,working_dir,user}",
			"Hooks. They run as the container's user; another user is refused. Their `environment` is part of the pod, which the " +
				"role `view` can read: put secrets into the service's `environment`.", "", ""},
		{works, "pre_start pre_start.per_replica", "Init containers, which run for each new pod. Their other keys are those of a " +
			"service; those that belong to the pod must not differ from the service's.", "", ""},
		{works, "scale deploy.replicas", "Replicas, all on the project's node. Several replicas cannot have a host port.", "", ""},
		{works, "labels label_file", "Annotations of the workload. Traefik's labels become Ingresses.", "", ""},
		{works, "annotations", "Annotations of the pod. Those of Kubernetes and Wherry are refused, except those for backups.", "", ""},
		{works, "profiles extends extends.{file,service} attach", "As in Docker.", "", ""},
		{works, "container_name links external_links networks networks.*.aliases", "Names in the DNS of the service's networks. " +
			"A NetworkPolicy for each network opens all ports to its members.", "", ""},
		{works, "network_mode", "`host`, `bridge`, `none`, and `service:`, which joins that service's pod. " +
			"`container:` must name a container of the project.", "", ""},
		{works, "ports ports.{target,published,host_ip,protocol,mode,name,app_protocol}",
			"Host ports. Without a published port, one above 61000 is chosen, and stays the same.", "", ""},
		{works, "expose", "The default port for `x-wherry-https` and Traefik's labels. All ports are open within a network.", "", ""},
		{works, "volumes volumes.{type,source,target,read_only,consistency,bind,volume,tmpfs,image} volumes_from " +
			"volumes.bind.{create_host_path,propagation,recursive} volumes.volume.{nocopy,subpath} " +
			"volumes.tmpfs.{size,mode} volumes.image.subpath",
			"Claims, host paths and Secrets. Docker's socket is refused, unless `--without-docker-socket` drops it.", "", ""},
		{works, "depends_on depends_on.*.{condition,required,restart}",
			"`up` waits. `service_healthy` also becomes the annotation `wherry.dev/start-after`.", "", ""},
		{works, "healthcheck healthcheck.{test,interval,timeout,retries,start_period,start_interval,disable}",
			"A readiness probe, merged with the image's `HEALTHCHECK`. It runs more often until its first success.", "", ""},
		{works, "restart deploy.restart_policy deploy.restart_policy.{condition,max_attempts}",
			"`always` and `unless-stopped` give a Deployment. The others give a Job, which restarts after a failure or a reboot " +
				"unless the value is `no`. A number of restarts is ignored, with a warning.", "", ""},

		{warns, "logging", "the node stores and rotates the logs", "", ""},
		{warns, "gpus.options deploy.resources.reservations.devices.options", "a CDI device has no options", "", ""},
		{warns, "develop", "there is no `compose watch`", "", ""},
		{warns, "pull_refresh_after", "images have no age", "run `wherry compose pull`", ""},
		{warns, "build.{isolation,platforms,privileged,provenance,sbom,ulimits} build.secrets.{uid,gid,mode}",
			"it is not passed to the builder", "build and import the image yourself if you need it", ""},
		{warns, "blkio_config storage_opt", "the disk use of a single container cannot be limited", "", ""},
		{warns, "cpu_shares cpu_count cpu_percent cpu_rt_period cpu_rt_runtime cpuset", "containers share all processors",
			"limit the container with `cpus`", ""},
		{warns, "mem_swappiness memswap_limit oom_kill_disable oom_score_adj", "the node manages swap and memory pressure",
			"use `mem_limit` and `mem_reservation`", ""},
		{warns, "cgroup cgroup_parent", "the node arranges the cgroups", "", "private"},
		{warns, "umask", "containers start with the umask 0022", "set it in the entrypoint", ""},
		{warns, "secrets.{uid,gid} configs.{uid,gid}", "the file belongs to root, and all users of the container can read it", "", ""},
		{warns, "volumes.bind.selinux", "Wherry sets no SELinux labels", "", ""},
		{warns, "volumes.volume.labels", "only named volumes have labels", "", ""},
		{warns, "mac_address networks.*.{mac_address,driver_opts,interface_name,priority,gw_priority}",
			"a container has one network interface, which the node configures", "", ""},
		{warns, "networks.*.{ipv4_address,ipv6_address}", "a container cannot have a fixed address",
			"reach the service by its name (refused if the project uses the address, or the network is shared)", ""},
		{warns, "networks.*.use_service_name_alias", "a service's name always resolves", "", "true"},
		{warns, "deploy.{mode,endpoint_mode,labels,placement,update_config,rollback_config} deploy.restart_policy.{delay,window}",
			"it is meant for Docker Swarm", "", "replicated"},

		{refused, "deploy.resources.reservations.generic_resources", "it is meant for Docker Swarm", "use `gpus` or `devices`", ""},
		{refused, "runtime", "there is only one runtime", "remove it", "runc nvidia"},
		{refused, "device_cgroup_rules", "rules for devices are not supported", "name the devices in `devices`", ""},
		{refused, "networks.*.link_local_ips", "a container cannot have a fixed address", "reach the service by its name", ""},
		{refused, "post_start.privileged pre_stop.privileged", "a hook has the container's privileges", "use `pre_start`", ""},
		{refused, "use_api_socket", "there is no Docker socket", "leave the service out with `--skip`", ""},
		{refused, "credential_spec isolation", "it is meant for Windows", "remove it", "default"},
		{refused, "provider models", "Docker's plug-ins are not available", "run the program as a service with an image", ""},
	}
}

// fileKeys returns the rows for all other keys.
func fileKeys() []row {
	return []row{
		{works, "name services include include.{path,env_file,project_directory}", "As in Docker, with local files only.", "", ""},
		{works, "networks networks.*.{attachable,internal}", "A NetworkPolicy. A service with only internal networks " +
			"reaches their members, its node and the DNS.", "", ""},
		{works, "networks.*.{name,external} networks.*.external.name",
			"All projects that name the network reach and resolve each other's members. It need not be created.", "", ""},
		{works, "volumes volumes.*.{name,labels}", "A claim, which starts with the image's files and grows.", "", ""},
		{works, "volumes.*.external volumes.*.external.name", "A claim that exists in the project's namespace.", "", ""},
		{works, "volumes.*.driver_opts", "A bind mount, NFS or tmpfs. Other types are refused.", "", ""},
		{works, "secrets secrets.*.{name,file,environment} configs configs.*.{name,file,environment,content}", "A Secret.", "", ""},
		{works, "secrets.*.external secrets.*.external.name configs.*.external configs.*.external.name",
			"A Secret that exists in the project's namespace, with the name as its key.", "", ""},

		{warns, "version", "it is obsolete", "", ""},
		{warns, "networks.*.{ipam,enable_ipv4,enable_ipv6}", "containers get their addresses from the cluster's ranges", "", ""},
		{warns, "networks.*.driver_opts", "a network is only a policy, which lets its members reach each other", "", ""},
		{warns, "networks.*.labels secrets.*.labels configs.*.labels", "only services and volumes have labels", "", ""},

		{refused, "networks.*.driver", "a container cannot have an address of its own on the LAN",
			"publish ports, or use `network_mode: host`", "bridge overlay default"},
		{refused, "volumes.*.driver", "Docker's volume plug-ins are not available",
			"create a claim with a CSI driver, and name it as an external volume", "local"},
		{refused, "secrets.*.{driver,driver_opts,template_driver} configs.*.template_driver", "it is meant for Docker Swarm",
			"use `file` or `environment`", ""},
		{refused, "jobs", "jobs are not supported", "use a service with a profile and `wherry compose run`, or a CronJob", ""},
		{refused, "models", "Docker's plug-ins are not available", "run the program as a service with an image", ""},
	}
}
