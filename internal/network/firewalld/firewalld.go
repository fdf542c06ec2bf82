// Package firewalld opens firewalld for the pod network, through its D-Bus interface.
//
// Wherry has two policies there. They are permanent, because firewalld has no others, but empty: their rules exist only at
// run time, like Wherry's own rules against forged addresses. The pods are in the default zone, so all other
// traffic is treated as before.
package firewalld

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/godbus/dbus/v5"
)

// SystemBus is the socket of a machine's D-Bus.
const SystemBus = "/run/dbus/system_bus_socket"

const (
	service     = "org.fedoraproject.FirewallD1"
	runtime     = "/org/fedoraproject/FirewallD1"
	permanent   = runtime + "/config"
	richRules   = "rich_rules"
	callTimeout = 30 * time.Second
)

// Rule accepts packets. It needs From or To; fields with zero values match all packets.
type Rule struct {
	From, To netip.Prefix
	Protocol string // "tcp" or "udp", with Port
	Port     uint16
}

// String returns the rich rule, exactly as firewalld lists it.
func (r Rule) String() string {
	text := `rule family="ipv4"`
	if r.From.Addr().Is6() || r.To.Addr().Is6() {
		text = `rule family="ipv6"`
	}
	if r.From.IsValid() {
		text += fmt.Sprintf(" source address=%q", r.From)
	}
	if r.To.IsValid() {
		text += fmt.Sprintf(" destination address=%q", r.To)
	}
	if r.Port != 0 {
		text += fmt.Sprintf(` port port="%d" protocol=%q`, r.Port, r.Protocol)
	}
	return text + " accept"
}

// Config says what passes.
type Config struct {
	// Links matches the pods' links, such as "whp+".
	Links string
	// Forward is for packets from and to these links, and Input for packets to the machine itself.
	Forward, Input []Rule
}

type policy struct {
	name, egress string
	rules        []Rule
}

func (c Config) policies() []policy {
	return []policy{{"wherry-forward", "ANY", c.Forward}, {"wherry-input", "HOST", c.Input}}
}

// Apply makes the rules of Wherry's policies those of cfg. Call it after each reload and restart of firewalld too. Its errors
// have a remedy.
func Apply(ctx context.Context, bus string, cfg Config) error {
	err := withSession(ctx, bus, func(s session) error {
		if err := s.createPolicies(cfg.policies()); err != nil {
			return err
		}
		for _, p := range cfg.policies() {
			if err := s.setRules(p); err != nil {
				return err
			}
		}
		return s.bind(cfg.Links, true)
	})
	if err != nil && !errors.Is(err, errUnsaved) {
		return fmt.Errorf("configure firewalld: %w: run `firewall-offline-cmd --check-config && systemctl restart firewalld`", err)
	}
	return err
}

// Remove undoes Apply. firewalld lists the policies, without rules, until its next reload.
func Remove(ctx context.Context, bus, links string) error {
	return withSession(ctx, bus, func(s session) error {
		active, saved, err := s.policyNames()
		for _, p := range (Config{}).policies() {
			if slices.Contains(active, p.name) {
				err = errors.Join(err, s.setRules(p))
			}
			if slices.Contains(saved, p.name) {
				err = errors.Join(err, s.callSaved("getPolicyByName", p.name, "policy.remove").Err)
			}
		}
		return errors.Join(err, s.bind(links, false))
	})
}

// session is a connection to firewalld.
type session struct {
	conn    *dbus.Conn
	timeout *time.Timer // closes conn
}

// withSession limits each call, and not their sum: a slow machine would otherwise never get through all calls.
func withSession(ctx context.Context, bus string, use func(session) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(callTimeout, func() { cancel(errors.New("it does not answer")) })
	defer timeout.Stop()
	conn, err := dbus.Connect("unix:path="+dbus.EscapeBusAddressValue(bus), dbus.WithContext(ctx))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := use(session{conn, timeout}); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// call never starts a firewalld that the administrator has stopped.
func (s session) call(object dbus.ObjectPath, method string, args ...any) *dbus.Call {
	s.timeout.Reset(callTimeout)
	return s.conn.Object(service, object).Call(service+"."+method, dbus.FlagNoAutoStart, args...)
}

// callSaved looks up an object of the permanent configuration, and calls its method.
func (s session) callSaved(lookup, name, method string) *dbus.Call {
	var object dbus.ObjectPath
	if err := s.call(permanent, "config."+lookup, name).Store(&object); err != nil {
		return &dbus.Call{Err: err}
	}
	return s.call(object, "config."+method)
}

func (s session) policyNames() (active, saved []string, err error) {
	if err := s.call(runtime, "policy.getPolicies").Store(&active); err != nil {
		return nil, nil, err
	}
	err = s.call(permanent, "config.getPolicyNames").Store(&saved)
	return active, saved, err
}

// createPolicies creates the missing policies. They take effect by a reload, which is needed once for each machine.
func (s session) createPolicies(policies []policy) error {
	active, saved, err := s.policyNames()
	if err != nil {
		return err
	}
	for _, p := range policies {
		if slices.Contains(saved, p.name) {
			continue
		}
		call := s.call(permanent, "config.addPolicy", p.name, settings{
			"description":   "Lets Wherry's pod network pass. noded maintains the rules.",
			"target":        "CONTINUE",
			"ingress_zones": []string{"ANY"},
			"egress_zones":  []string{p.egress},
		})
		if call.Err != nil {
			return fmt.Errorf("add the policy %s: %w", p.name, call.Err)
		}
	}
	if !slices.ContainsFunc(policies, func(p policy) bool { return !slices.Contains(active, p.name) }) {
		return nil
	}
	if err := s.checkSaved(); err != nil {
		return err
	}
	return s.call(runtime, "reload").Err
}

func (s session) setRules(p policy) error {
	var have settings
	if err := s.call(runtime, "policy.getPolicySettings", p.name).Store(&have); err != nil {
		return err
	}
	want := entries(p.rules)
	if slices.Equal(entries(have[richRules]), want) {
		return nil
	}
	return s.call(runtime, "policy.setPolicySettings", p.name, settings{richRules: want}).Err
}

// bind adds links to the default zone unless they have a zone, or removes them from their zone. firewalld applies no policy
// between two links that are in the default zone only implicitly.
func (s session) bind(links string, wanted bool) error {
	var zone string
	switch err := s.call(runtime, "zone.getZoneOfInterface", links).Store(&zone); {
	case err != nil:
		return err
	case wanted && zone == "":
		return s.call(runtime, "zone.addInterface", "", links).Err
	case !wanted && zone != "":
		return s.call(runtime, "zone.removeInterface", zone, links).Err
	}
	return nil
}
