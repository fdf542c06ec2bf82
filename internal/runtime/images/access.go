package images

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxProofs limits the logins that an image's record holds. The oldest are dropped.
const maxProofs = 128

// maxTemplates limits the templates that an image's record holds.
const maxTemplates = 128

// access returns the registries' settings and all logins of a pod that has creds, in the order in which
// they are tried.
func (p *puller) access(creds []Auth) (map[string]Registry, []Auth) {
	registries := map[string]Registry{}
	logins := slices.Concat(creds, p.cfg.Logins)
	if p.cluster != nil {
		shared, auths := p.cluster()
		maps.Copy(registries, shared)
		for _, a := range auths {
			a.shared = true
			logins = append(logins, a)
		}
	}
	maps.Copy(registries, p.cfg.Registries)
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

// permits reports whether a pod with the given logins, or the node's, may use an image without asking a
// registry.
func (c *Config) permits(r *record, creds []Auth) bool {
	if len(r.Logins) == 0 {
		return true
	}
	known := func(proof string) bool { return slices.Contains(r.Logins, proof) }
	return slices.ContainsFunc(proofs(slices.Concat(creds, c.Logins)...), known)
}

// admit returns the logins of an image that was obtained with the given proofs. old is its former record,
// or nil. An image that was once obtained without a login stays open to all pods.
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
	if containsAll(list, entries) {
		return list
	}
	list = append(without(list, entries), entries...)
	return list[max(0, len(list)-maxProofs):]
}

// Template identifies containers that get the same image, such as those of a Deployment's pods.
type Template struct {
	// Owner is the containers' namespace.
	Owner string
	// Text is any text that tells the owner's templates apart.
	Text string
}

// key returns the template's entry in a record.
func (t Template) key() string { return t.Owner + "/" + digestOf([]byte(t.Text)) }

func ownerOfKey(key string) string {
	owner, _, _ := strings.Cut(key, "/")
	return owner
}

// remember makes the image with an ID the only one that has a template.
func (all records) remember(t Template, id string) {
	key := t.key()
	for _, r := range all {
		c := *r
		c.Templates = without(r.Templates, []string{key})
		if r.ID == id {
			c.Templates = limitTemplates(append(c.Templates, key))
			c.chargeGuest(t.Owner, r)
		}
		all[r.ID] = &c
	}
}

// limitTemplates makes room in a list that has one key too many. The owner with the most keys loses its oldest, so that a
// namespace with many templates displaces none of another namespace.
func limitTemplates(keys []string) []string {
	if len(keys) <= maxTemplates {
		return keys
	}
	counts := map[string]int{}
	most := 0
	for _, key := range keys {
		owner := ownerOfKey(key)
		counts[owner]++
		most = max(most, counts[owner])
	}
	oldest := slices.IndexFunc(keys, func(key string) bool { return counts[ownerOfKey(key)] == most })
	return slices.Delete(keys, oldest, oldest+1)
}

// remembered returns the image that has a template, or nil.
func (all records) remembered(t Template) *record {
	key := t.key()
	return all.findFunc(func(r *record) bool { return slices.Contains(r.Templates, key) })
}
