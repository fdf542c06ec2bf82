package backupjobs

import (
	"context"

	"github.com/wherry-project/wherry/gen/internalv1"
)

// interruptible is a stream whose Recv and Send fail once done is closed. Those of gRPC wait for as long as the
// node neither sends nor reads.
type interruptible struct {
	internalv1.JobRepositories_AccessRepositoryServer
	done <-chan struct{}
}

// Recv implements grpc.BidiStreamingServer.
func (s interruptible) Recv() (*internalv1.AccessRepositoryRequest, error) {
	var m *internalv1.AccessRepositoryRequest
	err := s.await(func() (err error) {
		m, err = s.JobRepositories_AccessRepositoryServer.Recv()
		return err
	})
	if err != nil {
		return nil, err
	}
	return m, nil
}

// Send implements grpc.BidiStreamingServer.
func (s interruptible) Send(m *internalv1.AccessRepositoryResponse) error {
	return s.await(func() error { return s.JobRepositories_AccessRepositoryServer.Send(m) })
}

// await runs an operation of the stream. An interrupted operation goes on until the handler returns, which ends
// the stream, and no further operation begins.
func (s interruptible) await(operation func() error) error {
	select {
	case <-s.done:
		return context.Canceled
	default:
	}
	result := make(chan error, 1)
	go func() { result <- operation() }()
	select {
	case err := <-result:
		return err
	case <-s.done:
		return context.Canceled
	}
}
