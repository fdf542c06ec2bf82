package dra

import (
	"context"
	"maps"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	healthapi "k8s.io/kubelet/pkg/apis/dra-health/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/backoff"
)

const (
	// reportLife is how long a device's health is valid, unless the driver gives another time.
	reportLife = 30 * time.Second
	// maxReportLife limits the time that a driver gives.
	maxReportLife = 365 * 24 * time.Hour
	// maxReports limits the devices whose health is kept.
	maxReports = 10000
)

// report is what a driver has last said about a device.
type report struct {
	health  corev1.ResourceHealthStatus
	message string
	expires time.Time
}

// watchHealth follows an instance's reports until ctx ends, or the driver turns out not to implement the service.
func (d *Drivers) watchHealth(ctx context.Context, name string, in *instance, service string) {
	retry := backoff.Backoff{First: time.Second, Last: maxReconnectDelay}
	for {
		err := d.receiveHealth(ctx, name, in, service)
		if status.Code(err) == codes.Unimplemented || retry.Wait(ctx) != nil {
			return
		}
		d.log.Debug("watch device health failed; retrying", "driver", name, "err", err)
	}
}

func (d *Drivers) receiveHealth(ctx context.Context, name string, in *instance, service string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := in.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/"+service+"/NodeWatchResources", grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	if err := stream.SendMsg(&healthapi.NodeWatchResourcesRequest{}); err != nil {
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	for {
		response := &healthapi.NodeWatchResourcesResponse{}
		if err := stream.RecvMsg(response); err != nil {
			return err
		}
		d.record(name, response.GetDevices(), time.Now())
	}
}

// record stores a driver's reports.
func (d *Drivers) record(driver string, all []*healthapi.DeviceHealth, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, h := range all {
		id := deviceclaims.Device{Driver: driver, Pool: h.GetDevice().GetPoolName(), Name: h.GetDevice().GetDeviceName()}
		was, known := d.reports[id]
		if !known && len(d.reports) >= maxReports {
			continue
		}
		is := reportOf(h, now)
		d.reports[id] = is
		if is.health != was.health || is.message != was.message || is.expires.Before(was.expires) {
			d.changed.Send()
		}
	}
}

func reportOf(h *healthapi.DeviceHealth, now time.Time) report {
	r := report{health: corev1.ResourceHealthStatusUnknown, message: h.GetMessage(), expires: now.Add(reportLife)}
	switch h.GetHealth() {
	case healthapi.HealthStatus_HEALTHY:
		r.health = corev1.ResourceHealthStatusHealthy
	case healthapi.HealthStatus_UNHEALTHY:
		r.health = corev1.ResourceHealthStatusUnhealthy
	}
	if seconds := h.GetHealthCheckTimeoutSeconds(); seconds > 0 {
		r.expires = now.Add(time.Duration(min(seconds, int64(maxReportLife/time.Second))) * time.Second)
	}
	if most := corev1.ResourceHealthMessageMaxLength; len(r.message) > most {
		r.message = strings.ToValidUTF8(r.message[:most-len("...")], "") + "..."
	}
	return r
}

// expireHealth drops the reports that are too old, and reports whether there were any. It also returns when the next report
// expires, or the zero time.
func (d *Drivers) expireHealth(now time.Time) (expired bool, next time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := len(d.reports)
	maps.DeleteFunc(d.reports, func(_ deviceclaims.Device, r report) bool { return !r.expires.After(now) })
	for _, r := range d.reports {
		if next.IsZero() || r.expires.Before(next) {
			next = r.expires
		}
	}
	return len(d.reports) < before, next
}

// health returns the health of a device, without its ID.
func (d *Drivers) health(id deviceclaims.Device) corev1.ResourceHealth {
	d.mu.Lock()
	defer d.mu.Unlock()
	r, ok := d.reports[id]
	if !ok {
		return corev1.ResourceHealth{Health: corev1.ResourceHealthStatusUnknown}
	}
	health := corev1.ResourceHealth{Health: r.health}
	if r.message != "" {
		health.Message = &r.message
	}
	return health
}
