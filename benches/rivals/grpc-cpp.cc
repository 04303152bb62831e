// Server for `Echo` and `Start` on gRPC C++, with one completion queue and one thread to poll it.

#include <cstddef>
#include <cstdio>
#include <cstdlib>
#include <deque>
#include <iostream>
#include <optional>
#include <thread>

#include <google/protobuf/arena.h>
#include <grpcpp/grpcpp.h>

#include "bench.grpc.pb.h"

namespace {

using bench::v1::Machine;
using bench::v1::Payload;
using google::protobuf::Arena;
using Service = bench::v1::Bench::AsyncService;

// Maximum number of concurrent streams per connection. The benchmark opens up to 1,024.
constexpr int kMaxStreams = 2048;
// Number of requests posted per method. gRPC queues further calls until a slot is free.
constexpr int kSlots = 1024;
// Maximum number of queued calls. By default, gRPC starts to reject calls at 1,000.
constexpr int kMaxPending = 64 * kMaxStreams;
// Size of the first block of an arena, which is reused between calls.
constexpr std::size_t kArenaBytes = 8192;

void Handle(const grpc::ServerContext&, Payload&) {}

// This handler does not yield: the completion queue API has no tasks, and every call already
// passes through the queue twice.
void Handle(const grpc::ServerContext& context, Machine& machine) {
  machine.set_running(context.client_metadata().count("x-dry-run") == 0);
}

// Receiver of the events of the completion queue.
struct Tag {
  virtual ~Tag() = default;
  virtual void Complete(bool ok) = 0;
};

// Serves one call at a time, and answers with the request as `Handle` leaves it.
template <typename Message, auto kRequest>
class Slot final : public Tag {
 public:
  Slot(Service* service, grpc::ServerCompletionQueue* queue) : service_(service), queue_(queue) {
    Post();
  }

  void Complete(bool ok) override {
    if (!ok || call_->answered) return Post();
    Handle(call_->context, *message_);
    call_->answered = true;
    call_->writer.Finish(*message_, grpc::Status::OK, static_cast<Tag*>(this));
  }

 private:
  // State that gRPC cannot reuse between calls.
  struct Call {
    Call() : writer(&context) {}
    grpc::ServerContext context;
    grpc::ServerAsyncResponseWriter<Message> writer;
    bool answered = false;
  };

  void Post() {
    call_.emplace();
    arena_.Reset();
    message_ = Arena::Create<Message>(&arena_);
    (service_->*kRequest)(&call_->context, message_, &call_->writer, queue_, queue_,
                          static_cast<Tag*>(this));
  }

  Service* service_;
  grpc::ServerCompletionQueue* queue_;
  alignas(std::max_align_t) char block_[kArenaBytes];
  Arena arena_{block_, kArenaBytes};
  Message* message_ = nullptr;
  std::optional<Call> call_;
};

}  // namespace

int main() {
  Service service;
  int port = 0;
  grpc::ServerBuilder builder;
  // gRPC sets TCP_NODELAY on every connection.
  builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port);
  builder.AddChannelArgument(GRPC_ARG_ALLOW_REUSEPORT, 0);
  builder.AddChannelArgument(GRPC_ARG_MAX_CONCURRENT_STREAMS, kMaxStreams);
  builder.AddChannelArgument("grpc.server.max_pending_requests", kMaxPending);
  builder.AddChannelArgument("grpc.server.max_pending_requests_hard_limit", kMaxPending);
  // The other servers also run without optional filters and statistics.
  builder.AddChannelArgument(GRPC_ARG_MINIMAL_STACK, 1);
  builder.AddChannelArgument(GRPC_ARG_ENABLE_CHANNELZ, 0);
  builder.RegisterService(&service);
  auto queue = builder.AddCompletionQueue();
  auto server = builder.BuildAndStart();
  if (!server) {
    std::cerr << "cannot listen on 127.0.0.1\n";
    return EXIT_FAILURE;
  }

  // The queue holds pointers to the slots, and a deque never moves its elements.
  std::deque<Slot<Payload, &Service::RequestEcho>> echoes;
  std::deque<Slot<Machine, &Service::RequestStart>> starts;
  for (int i = 0; i < kSlots; ++i) {
    echoes.emplace_back(&service, queue.get());
    starts.emplace_back(&service, queue.get());
  }

  std::cout << "http://127.0.0.1:" << port << std::endl;
  std::thread([] {
    while (std::getchar() != EOF) {
    }
    std::_Exit(EXIT_SUCCESS);
  }).detach();

  void* tag;
  bool ok;
  while (queue->Next(&tag, &ok)) static_cast<Tag*>(tag)->Complete(ok);
}
