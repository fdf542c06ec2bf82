package images

import (
	"fmt"
	"maps"
	"slices"
)

// maxProofs limits the logins, and the templates, that an image's record holds. The oldest are dropped.
const maxProofs = 128

// FollowCluster makes every pull call f for the registries and logins of the cluster's settings. The node's own, in
// Config, take precedence. It must be called before the first pull.
func (s *Store) FollowCluster(f func() (map[string]Registry, []Auth)) { s.cluster = f }

// access returns the registries' settings and all logins of a pod that has creds, in the order in which they are tried.
func (s *Store) access(creds []Auth) (map[string]Registry, []Auth) {
	registries, logins := map[string]Registry{}, slices.Concat(creds, s.cfg.Logins)
	if s.cluster != nil {
		shared, auths := s.cluster()
		maps.Copy(registries, shared)
		for _, a := range auths {
			a.shared = true
			logins = append(logins, a)
		}
	}
	maps.Copy(registries, s.cfg.Registries)
	return registries, logins
}

// proofs returns the fingerprints of logins and of their Secrets. They are the same on every node.
func proofs(auths ...Auth) []string {
	var out []string
	for _, a := range auths {
		if a.anonymous() {
			continue
		}
		out = append(out, digestOf(fmt.Appendf(nil, "login %q %q %q %q", a.Username, a.Password, a.IdentityToken, a.RegistryToken)))
		if a.Secret != "" {
			out = append(out, digestOf([]byte("secret "+a.Secret)))
		}
	}
	return out
}

// Permits reports whether a pod with the given logins may use an image without asking a registry. As in Kubernetes
// (KEP-2535), an image that was pulled with a login needs the same login, or the same Secret.
func (s *Store) Permits(img Image, creds ...Auth) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.images[img.ID]
	return r != nil && s.permits(r, creds)
}

func (s *Store) permits(r *record, creds []Auth) bool {
	return len(r.Logins) == 0 || slices.ContainsFunc(proofs(slices.Concat(creds, s.cfg.Logins)...), func(p string) bool {
		return slices.Contains(r.Logins, p)
	})
}

// admit returns the logins of an image that was obtained with the given proofs. old is its former record, or nil. An
// image that was once obtained without a login stays open to all pods.
func admit(old *record, proofs []string) []string {
	switch {
	case old == nil:
		return proofs
	case len(old.Logins) == 0 || len(proofs) == 0:
		return nil
	}
	return newest(old.Logins, proofs)
}

// newest returns list with the new entries at its end, and without the oldest beyond maxProofs.
func newest(list, entries []string) []string {
	if len(without(entries, list)) == 0 {
		return list
	}
	list = append(without(list, entries), entries...)
	return list[max(0, len(list)-maxProofs):]
}

// Remember records that the pods of a template run an image. A template is any text that identifies such pods; it
// refers to one image at a time. Remember writes only if the image has changed.
func (s *Store) Remember(template string, img Image) error {
	if last, ok := s.Remembered(template); ok && last.ID == img.ID {
		return nil
	}
	key := []string{digestOf([]byte(template))}
	return s.change(func(images map[string]*record) error {
		for id, r := range images {
			c := *r
			if c.Templates = without(r.Templates, key); id == img.ID {
				c.Templates = newest(c.Templates, key)
			}
			images[id] = &c
		}
		return nil
	})
}

// Remembered returns the image that the pods of a template ran last, and reports whether it is still on the node.
func (s *Store) Remembered(template string) (Image, bool) {
	key := digestOf([]byte(template))
	s.mu.Lock()
	id := ""
	for _, r := range s.images {
		if slices.Contains(r.Templates, key) {
			id = r.ID
		}
	}
	s.mu.Unlock()
	return s.Lookup(id)
}
