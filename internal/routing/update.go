package routing

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
)

// Update is the difference between two Configs. In its maps, nil removes an entry.
type Update struct {
	// Revision is the revision of the cluster's state that the result reflects.
	Revision uint64 `json:"revision"`
	// Full means that the update is the difference to an empty Config.
	Full     bool                 `json:"full,omitempty"`
	Options  *Options             `json:"options,omitempty"`
	Hosts    map[string]*Host     `json:"hosts,omitempty"`
	Backends map[string]*Backend  `json:"backends,omitempty"`
	KeyPairs map[string]*KeyPair  `json:"keyPairs,omitempty"`
	Ports    map[uint16]*Port     `json:"ports,omitempty"`
	Names    map[string]*ZoneName `json:"names,omitempty"`
}

// Diff returns the update that turns from into to. Its Revision and Full are not set.
func Diff(from, to Config) Update {
	u := Update{
		Hosts:    diff(from.Hosts, to.Hosts),
		Backends: diff(from.Backends, to.Backends),
		KeyPairs: diff(from.KeyPairs, to.KeyPairs),
		Ports:    diff(from.Ports, to.Ports),
		Names:    diff(from.Names, to.Names),
	}
	if !reflect.DeepEqual(from.Options, to.Options) {
		u.Options = &to.Options
	}
	return u
}

func diff[K comparable, T any](from, to map[K]*T) map[K]*T {
	changes := map[K]*T{}
	for key, v := range to {
		if !reflect.DeepEqual(from[key], v) {
			changes[key] = v
		}
	}
	for key := range from {
		if to[key] == nil {
			changes[key] = nil
		}
	}
	return changes
}

// Empty reports whether the update changes nothing but the revision.
func (u Update) Empty() bool {
	return !u.Full && u.Options == nil && len(u.Hosts)+len(u.Backends)+len(u.KeyPairs)+len(u.Ports)+len(u.Names) == 0
}

// Apply returns c with an update. Entries that the update does not name keep their pointers, so callers can use the
// pointers as keys of caches.
func (c Config) Apply(u Update) Config {
	if u.Full {
		c = Config{}
	}
	if u.Options != nil {
		c.Options = *u.Options
	}
	c.Hosts = apply(c.Hosts, u.Hosts)
	c.Backends = apply(c.Backends, u.Backends)
	c.KeyPairs = apply(c.KeyPairs, u.KeyPairs)
	c.Ports = apply(c.Ports, u.Ports)
	c.Names = apply(c.Names, u.Names)
	return c
}

func apply[K comparable, T any](old, changes map[K]*T) map[K]*T {
	if len(changes) == 0 {
		return old
	}
	out := make(map[K]*T, len(old))
	maps.Copy(out, old)
	for key, v := range changes {
		out[key] = v
		if v == nil {
			delete(out, key)
		}
	}
	return out
}

// UnmarshalJSON makes a route unavailable if it has fields of a newer version, since they might protect it.
func (r *Route) UnmarshalJSON(data []byte) error {
	type fields Route
	strict := json.NewDecoder(bytes.NewReader(data))
	strict.DisallowUnknownFields()
	if strict.Decode((*fields)(r)) == nil {
		return nil
	}
	err := json.Unmarshal(data, (*fields)(r))
	r.Unavailable = "the route uses a feature that this node's version lacks; upgrade the node"
	return err
}

// UnmarshalJSON sorts the names, as Covers needs them. Older versions send and save them in any order.
func (p *KeyPair) UnmarshalJSON(data []byte) error {
	type fields KeyPair
	err := json.Unmarshal(data, (*fields)(p))
	slices.Sort(p.Names)
	return err
}
