package node

import (
	"log/slog"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/settings"
)

// registries returns the cluster's settings and logins for registries. They are part of the assignment, and
// so of the checkpoint.
func registries(assigned *assignmentCache, log *slog.Logger) (map[string]images.Registry, []images.Auth) {
	out := map[string]images.Registry{}
	if m, ok := assigned.object(settings.Key).(*corev1.ConfigMap); ok {
		all, err := settings.Of(m).Registries.Parse()
		if err != nil {
			log.Warn("read the cluster's setting registries failed", "err", err)
		}
		for host, r := range all {
			out[host] = images.Registry{
				Mirrors:    r.Mirrors,
				PlainHTTP:  r.PlainHTTP,
				SkipVerify: r.SkipVerify,
				CA:         []byte(r.CA),
			}
		}
	}
	s, ok := assigned.object(settings.LoginsKey).(*corev1.Secret)
	if !ok {
		return out, nil
	}
	logins, err := podworker.Logins(s)
	if err != nil {
		log.Warn("read the cluster's credentials for registries failed", "secret", s.Namespace+"/"+s.Name, "err",
			err)
	}
	return out, logins
}
