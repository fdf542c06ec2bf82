package deploy

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
)

// access is something beyond its container that a service can reach.
type access struct {
	service, text string
	// harmless means a path within the project's directory, or the time zone.
	harmless bool
	// linked means that the path has a symbolic link that a service may have made.
	linked bool
	// once means that the user's consent is not recorded.
	once bool
}

func (a access) String() string { return oneLine(a.service + ": " + a.text) }

// oneLine keeps a text from adding lines to the output, or from pushing other lines off the screen.
func oneLine(text string) string { return strings.ReplaceAll(text, "\n", `\n`) }

// accessPlan is the part of a plan that shows what the services can reach, and asks the user.
type accessPlan struct {
	*request
	site     *sitePlan
	services *servicePlan
	changes  *objectPlan
	data     *dataPlan

	shown []access
}

// showAccess prints the host paths and privileges of new pods, the local files that the cluster gets, and what the builds
// among the pending images can reach. If there is a terminal, the user has to agree to all that no earlier Up has shown.
// A second call prints only what has been added since.
func (p *accessPlan) showAccess(ctx context.Context, pending []need) error {
	all, err := p.allAccess(pending)
	if err != nil {
		return err
	}
	return p.show(ctx, all, p.asks() && !p.options.DryRun)
}

// refuseNewLinks protects a command that a timer runs. Without a terminal, the files get what they ask for, but a running service must
// not get more by making a link.
func (p *accessPlan) refuseNewLinks(all []access) error {
	if p.Ask != nil || p.options.Yes {
		return nil
	}
	var refusals Refusals
	for _, a := range unique(all) {
		if a.linked && p.needsConsent(a) {
			refusals.add("%v: a service may have made a symbolic link there; allow it by `up` or `run` on a terminal, or with --yes", a)
		}
	}
	if len(refusals) > 0 {
		return refusals
	}
	return nil
}

// asks reports whether there is a user to ask.
func (p *accessPlan) asks() bool { return p.Ask != nil && !p.options.Yes }

// allowReading asks about the foreign files that a command sends although it starts nothing: those whose values can be anywhere in
// the project, even in the name of an image, and those of some workloads.
func (p *accessPlan) allowReading(ctx context.Context, sent []*workload) error {
	if p.record.Last.Directory != p.file.WorkingDir { // any file can take the name of a project that has grants
		p.record.Granted = nil
	}
	return p.show(ctx, p.reading(sent), p.asks())
}

// reading returns the foreign files that the loader has read, and those that some workloads get, unless they are granted.
func (p *accessPlan) reading(sent []*workload) []access {
	all := p.settings()
	for _, w := range sent {
		all = append(all, filter.Slice(p.filesSent(w), p.needsConsent)...)
	}
	return all
}

const everyService = "all services"

// settings returns the foreign files that the loader has read, unless they are granted.
func (p *accessPlan) settings() []access {
	return filter.Slice(p.outside(everyService, "the settings in", p.file.Inputs, p.file.InputLocations), p.needsConsent)
}

func (p *accessPlan) show(ctx context.Context, all []access, ask bool) error {
	if err := p.refuseNewLinks(all); err != nil {
		return err
	}
	all = filter.Slice(unique(all), func(a access) bool { return !slices.Contains(p.shown, a) })
	p.shown = append(p.shown, all...)
	asked := filter.Slice(all, p.needsConsent)
	for i, a := range slices.Concat(filter.Slice(all, func(a access) bool { return !p.needsConsent(a) }), asked) {
		if i == 0 {
			p.out.printf("On node %s, the services get:", p.site.node.Name)
		}
		p.out.printf("  %v", a)
	}
	for _, a := range asked {
		if grant, ok := p.grantOf(a); ok {
			p.record.Granted = append(p.record.Granted, grant)
		}
	}
	if len(asked) == 0 || !ask {
		return nil
	}
	return p.out.confirm(ctx, "Continue?")
}

// needsConsent reports whether the user has to agree to an access.
func (p *accessPlan) needsConsent(a access) bool {
	if a.harmless {
		return false
	}
	grant, ok := p.grantOf(a)
	return !ok || !slices.Contains(p.record.Granted, grant)
}

// grantOf returns the record's entry for an access, and reports whether the consent is recorded. The entry is signed, because the
// editors of the namespace can write the record.
func (p *accessPlan) grantOf(a access) (string, bool) {
	if a.once {
		return "", false
	}
	key, err := p.ConsentKey()
	if err != nil { // as without a home directory; the user is then asked each time
		return "", false
	}
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%q %q %q", p.Namespace, p.file.WorkingDir, a)
	return hex.EncodeToString(mac.Sum(nil)), true
}

func (p *accessPlan) allAccess(pending []need) ([]access, error) {
	templates, err := p.changes.newTemplates()
	if err != nil {
		return nil, err
	}
	all := slices.Concat(p.settings(), p.imports(), p.inheritedData(), p.addedLogins())
	for _, f := range p.services.result.Foreign {
		all = append(all, access{service: f.Service, text: f.Text})
	}
	for _, w := range templates {
		all = slices.Concat(all, p.accessOf(w), p.filesSent(w))
	}
	for _, w := range p.changes.wanted { // another user may have started the workload, and a link without a bound may have changed
		all = append(all, filter.Slice(p.accessOf(w), p.needsConsent)...)
	}
	for _, n := range filter.Slice(pending, func(n need) bool { return n.build }) {
		all = append(all, p.buildAccess(n)...)
	}
	return all, nil
}

// inheritedData describes what the namespace has from another source than these files. Any file can take the name of a project.
func (p *accessPlan) inheritedData() []access {
	last := p.record.Last.Directory
	now := p.options.Origin.Directory
	var text string
	switch {
	case last == now:
		return nil
	case last != "":
		text = fmt.Sprintf("the data of the project %s that was last started from %q, for the files in %q", p.Name, last, now)
	case len(p.claims) > 0 || len(p.workloads) > 0:
		// The output of convert has no record. Claims that the file does not mount count too, since no later command asks.
		text = fmt.Sprintf("the existing data that the project %s can mount, which no `up` has recorded, for the files in %q", p.Name, now)
	default:
		return nil
	}
	return []access{{service: everyService, text: text}}
}

func (p *accessPlan) accessOf(w *workload) []access {
	var all []access
	spec := &w.template.Spec
	var options map[string]podspec.Options
	_ = json.Unmarshal([]byte(w.template.Annotations[podspec.ContainerOptions]), &options) // it may be missing; the API validates it
	for _, c := range containers(spec) {
		name := serviceOfContainer(w.Services, c.Name)
		for _, text := range privileges(spec, c, options[c.Name]) {
			all = append(all, access{service: name, text: text})
		}
		for _, m := range c.VolumeMounts {
			for _, v := range spec.Volumes {
				if v.Name == m.Name && v.NFS != nil {
					all = append(all, access{service: name, text: fmt.Sprintf("NFS export %q", v.NFS.Server+":"+v.NFS.Path)})
				}
			}
		}
	}
	all = append(all, p.hostPathAccess(w)...)
	for _, network := range projects.SharedNetworks(w.template.Labels) {
		all = append(all, access{service: w.Services[0].Name, text: "the services of other projects in the network " + network})
	}
	return all
}

func privileges(spec *corev1.PodSpec, c corev1.Container, options podspec.Options) []string {
	var texts []string
	add := func(has bool, text string) {
		if has {
			texts = append(texts, text)
		}
	}
	security := ptr.Deref(c.SecurityContext, corev1.SecurityContext{})
	add(ptr.Deref(security.Privileged, false), "all privileges of root on the node (privileged)")
	add(spec.HostNetwork, "the node's network")
	add(spec.HostPID, "the node's processes")
	add(spec.HostIPC, "the node's IPC")
	add(ptr.Deref(spec.HostUsers, false), "the node's users")
	for _, capability := range ptr.Deref(security.Capabilities, corev1.Capabilities{}).Add {
		add(true, fmt.Sprintf("capability %s", capability))
	}
	add(security.SeccompProfile != nil && security.SeccompProfile.Type == corev1.SeccompProfileTypeUnconfined, "all system calls")
	add(security.AppArmorProfile != nil && security.AppArmorProfile.Type == corev1.AppArmorProfileTypeUnconfined, "no AppArmor profile")
	if profile := security.AppArmorProfile; profile != nil && profile.LocalhostProfile != nil {
		add(true, fmt.Sprintf("AppArmor profile %q", *profile.LocalhostProfile))
	}
	for _, name := range slices.Sorted(maps.Keys(options.Ulimits)) {
		add(options.Ulimits[name].Raises(name), "a raised limit "+name)
	}
	add(ptr.Deref(security.ProcMount, "") == corev1.UnmaskedProcMount, "all of /proc")
	for _, name := range options.CDIDevices {
		add(true, fmt.Sprintf("device %q, with the files of its driver", name))
	}
	for _, device := range options.Devices {
		add(true, fmt.Sprintf("device %q", device.HostPath))
	}
	return texts
}

// serviceOfContainer returns the name of the service that runs in a container. Hooks count as the first service.
func serviceOfContainer(services []service, name string) string {
	for _, s := range services {
		if s.Container == name {
			return s.Name
		}
	}
	return services[0].Name
}
