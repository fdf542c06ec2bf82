package firewalld

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// settings describes a zone or a policy.
type settings = map[string]any

var errUnsaved = errors.New("run `firewall-cmd --reload`; to keep the running rules, first run firewall-cmd --runtime-to-permanent")

// checkSaved returns an error if a reload would change the rules of a zone or a policy. That could lift a ban of fail2ban,
// or lock the administrator out. Interfaces do not count: NetworkManager, Docker and libvirt add theirs after each reload.
func (s session) checkSaved() error {
	for _, kind := range []struct{ name, list, getActive, lookup, getSaved string }{
		{"zone", "zone.getZones", "zone.getZoneSettings2", "getZoneByName", "zone.getSettings2"},
		{"policy", "policy.getPolicies", "policy.getPolicySettings", "getPolicyByName", "policy.getSettings"},
	} {
		var names []string
		if err := s.call(runtime, kind.list).Store(&names); err != nil {
			return err
		}
		for _, name := range names {
			var active, saved settings
			err := errors.Join(s.call(runtime, kind.getActive, name).Store(&active),
				s.callSaved(kind.lookup, name, kind.getSaved).Store(&saved))
			if err != nil {
				return err
			}
			if !sameRules(active, saved) {
				return fmt.Errorf("firewalld needs one reload, which would change its %s %s: %w", kind.name, name, errUnsaved)
			}
		}
	}
	return nil
}

func sameRules(a, b settings) bool {
	keys := []string{
		"services", "ports", "protocols", "sources", "source_ports", "forward_ports", "icmp_blocks", "masquerade", "rules_str", richRules,
	}
	return !slices.ContainsFunc(keys, func(key string) bool { return !slices.Equal(entries(a[key]), entries(b[key])) })
}

// entries returns the texts of a list or of a single value, sorted and without duplicates.
func entries(setting any) []string {
	var texts []string
	switch v := reflect.ValueOf(setting); {
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			texts = append(texts, fmt.Sprint(v.Index(i)))
		}
	case v.IsValid() && !v.IsZero():
		texts = []string{fmt.Sprint(setting)}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}
