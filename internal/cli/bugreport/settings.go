package bugreport

import (
	"errors"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// harmlessSetting lists the settings of controld, of noded, of a registry and of the cluster whose values are shown.
var harmlessSetting = listed(`name, advertise-address, advertise-interface, data-dir, log-level

	lead, server-names, admin-kubeconfig, pod-cidr, service-cidr, cluster-domain, listen-address, https-port, grpc-port, rollout-hold
	heartbeat-timeout, election-timeout, cache-mib, log, audit-log, audit-policy, audit-log-max-mib, audit-log-max-files
	audit-log-max-days, token-auth-file, authentication-config, debug-socket

	node-labels, node-taints, run-dir, log-dir, volume-dir, volume-trash-size, kubelet-dir, cgroup-root, podshim, podrun
	resolv-conf, dns-upstream, max-pods, max-restart-delay, leave-services-timeout, journal-logs, journal-queries, reserved-memory
	reserved-pids, pod-max-pids, conntrack-max, pressure-hold, image-max-age, shutdown-grace-period
	shutdown-grace-period-critical-pods, devices, ended-logs-max-age, ended-logs-size, replica-timeout

	mirrors, plain-http, skip-verify, ca-file

	node-monitor-grace-period, default-unreachable-toleration-seconds, default-not-ready-toleration-seconds
	allowed-unsafe-sysctls, default-user-namespaces, default-pod-security-level, api-address, load-balancer, node-port-addresses
	load-balancer-addresses, external-ips, pod-network-clients, alert-grace-period, backup-schedule, backup-drill-schedule
	backup-keep-daily, backup-keep-weekly, backup-keep-monthly, backup-retention, backup-max-pause, backup-memory-limit, ingress
	ingress-trusted-proxies, ingress-external-names, ingress-dns-zone, ingress-certificates, ingress-default-certificate
	ingress-gateway, ingress-ca-domains, ingress-acme-server, ingress-acme-weekly-limit, dns-forward, volume-snapshots
	daily-image-check, terminated-pod-gc-threshold`)

var (
	settingName  = lazyregexp.New(`^[a-z]+(-[a-z]+){0,9}$`)
	registryName = lazyregexp.New(`^([\w.-]{1,253}|\[[0-9a-f:]+\])(:\d+)?$`)
	anchor       = lazyregexp.New(`&[\w-]`)
	alias        = lazyregexp.New(`\*[\w-]`)
)

// filterSettingsFile filters settings in YAML or JSON, and returns YAML.
func filterSettingsFile(text string) (string, error) {
	settings, err := decodeSettings(text)
	if err != nil {
		return "", err
	}
	return encodeSettings(settings)
}

// decodeSettings refuses aliases, with which a small text can take gigabytes of memory.
func decodeSettings(text string) (map[string]any, error) {
	narrow := strings.ReplaceAll(text, "\x00", "") // the decoder reads UTF-16 too
	if anchor().MatchString(narrow) && alias().MatchString(narrow) {
		return nil, errors.New("the settings may contain YAML aliases, which a report does not expand")
	}
	var settings map[string]any
	if yaml.Unmarshal([]byte(text), &settings) != nil {
		return nil, errors.New("the settings are not valid YAML") // the decoder's error may quote a value
	}
	return settings, nil
}

func encodeSettings(settings map[string]any) (string, error) {
	filtered := filterSettings(settings)
	if registries := settings["registries"]; registries != nil && registries != "" {
		filtered["registries"] = filterRegistries(registries)
	}
	text, err := yaml.Marshal(filtered)
	return string(text), err
}

// filterSettings returns the settings without the values that are not known to be harmless.
func filterSettings(settings map[string]any) map[string]any {
	out := map[string]any{}
	for key, value := range settings {
		switch {
		case harmlessSetting(key):
			out[key] = filterValue(value)
		case key == "registries" && value == nil:
			out[key] = nil
		case value == nil, !settingName().MatchString(key): // in {password: a,b}, b is a key without a value
			out[removed] = removed
		case value == "":
			out[key] = ""
		default:
			out[key] = removed
		}
	}
	return out
}

func filterRegistries(value any) any {
	registries, _ := value.(map[string]any)
	if text, ok := value.(string); ok { // the cluster's setting is a text
		decoded, err := decodeSettings(text)
		if err != nil {
			return removed
		}
		registries = decoded
	}
	out := map[string]any{}
	for host, registry := range registries {
		if !registryName().MatchString(host) {
			host = removed
		}
		settings, _ := registry.(map[string]any)
		out[host] = filterSettings(settings)
	}
	return out
}

// filterValue filters a scalar or a list of scalars.
func filterValue(value any) any {
	list, ok := value.([]any)
	if !ok {
		return filterScalar(value)
	}
	out := make([]any, len(list))
	for i, item := range list {
		out[i] = filterScalar(item)
	}
	return out
}

func filterScalar(value any) any {
	switch v := value.(type) {
	case nil, bool, float64:
		return v
	case string:
		if strings.ContainsAny(v, "@?") { // an address without a scheme may have credentials too
			return removed
		}
		return shortenURLs(v)
	default:
		return removed
	}
}
