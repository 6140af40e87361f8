package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

const warehouses = 2

func tpccPrograms(choices) error {
	if _, err := exec.LookPath("go-tpc"); err != nil {
		return errors.New("go-tpc is not in PATH: make bench builds it; or leave the subject tpcc out with -subjects")
	}
	return nil
}

// goTPC runs a command of go-tpc's TPC-C on a node, as the ordinary role. Its exit code is 0 even if a transaction or a check has failed.
func (s *system) goTPC(ctx context.Context, node int, command ...string) (string, error) {
	u, err := url.Parse(s.urls[node])
	if err != nil {
		return "", err
	}
	return runProgram(ctx, "go-tpc", append([]string{"tpcc", "--driver=postgres", "--host=" + u.Hostname(), "--port=" + u.Port(), "--user=" + ordinaryUser,
		"--db=" + strings.TrimPrefix(u.Path, "/"), "--conn-params=sslmode=disable", "--warehouses=" + strconv.Itoa(warehouses), "--interval=1h"}, command...)...)
}

var (
	tpccFinished = regexp.MustCompile(`(?m)^Finished$`)
	tpccSummary  = regexp.MustCompile(`(?m)^\[Summary\] (\w+) +- .*? Count: (\d+),`)
	tpccFault    = regexp.MustCompile(`(?m)^execute check failed.*`)
)

// parseTPCCRun counts the transactions of a run. The new orders that TPC-C rolls back on purpose are successes. Failures are counted by their
// messages, because the summary's KIND_ERR lines lack those that happen before the transaction begins.
func parseTPCCRun(out string) (s sample, _ error) {
	if !tpccFinished.MatchString(out) {
		return sample{}, fmt.Errorf("go-tpc did not finish:\n%s", out)
	}
	for _, m := range tpccSummary.FindAllStringSubmatch(out, -1) {
		count, err := strconv.Atoi(m[2])
		if err != nil {
			return sample{}, err
		}
		if !strings.HasSuffix(m[1], "_ERR") {
			s.count += count
		}
	}
	s.failed = strings.Count(out, "execute run failed")
	return s, nil
}

// parseTPCCCheck gives the first fault of each warehouse. The check must have had a thread for each.
func parseTPCCCheck(out string) ([]string, error) {
	if !tpccFinished.MatchString(out) || !strings.Contains(out, "begin to check") {
		return nil, fmt.Errorf("go-tpc did not check:\n%s", out)
	}
	return tpccFault.FindAllString(out, -1), nil
}
