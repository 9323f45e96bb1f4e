# bulk.py describes the variables and the files.
require_relative "with_sidekiq"
require "sidekiq/api"
require "sidekiq/scheduled"

SIZE = Integer(ENV["BULK_JOBS"])
LOOP_SIZE = Integer(ENV["LOOP_JOBS"])
PADDING = "x" * Integer(ENV["JOB_BYTES"])
QUEUE = Sidekiq::Queue.new
TOMORROW = Time.now.to_i + 86_400

def names_of(batch, count = SIZE) = Array.new(count) { |number| "#{batch}-#{number}" }

def names_in(entries) = entries.map { |entry| entry.args.first }

def timed(call, count = SIZE)
  start = Time.now
  yield
  File.write("calls", "#{call}, #{count} jobs: #{(Time.now - start).round(1)} s\n", mode: "a")
end

def expect(expected, actual)
  File.write("found", "#{JSON.generate(expected: expected, actual: actual)}\n", mode: "a")
end

def push_bulk(names, options = {})
  arguments = names.map { |name| [name, PADDING] }
  Sidekiq::Client.push_bulk(options.merge("class" => RecordRun, "args" => arguments))
end

# Avoid Queue#each: it reads page by page, and the pages shift while other clients use the queue.
def queued_names
  jobs = Sidekiq.redis { |redis| redis.lrange("queue:default", 0, -1) }
  jobs.map { |job| JSON.parse(job)["args"].first }
end

def add_list_and_empty
  names = names_of("added")
  timed("push_bulk") { push_bulk(names) }
  expect(names, queued_names)
  timed("Queue#each") { QUEUE.to_a }
  timed("Queue#clear") { QUEUE.clear }
  expect([], queued_names)
end

def schedule_and_list
  names = names_of("scheduled")
  timed("push_bulk for one moment") { push_bulk(names, "at" => TOMORROW) }
  set = Sidekiq::ScheduledSet.new
  timed("ScheduledSet#each") { expect(names, names_in(set)) }
  timed("ScheduledSet#scan") { expect(names, names_in(set.scan("scheduled")).uniq) }
  timed("ScheduledSet#fetch") { expect(names, names_in(set.fetch(TOMORROW))) }
  # This removes all jobs with the same score, and adds the other jobs again.
  entry = set.first
  timed("add_to_queue of one job") { entry.add_to_queue }
  expect(names, names_in(set.fetch(TOMORROW)) + queued_names)
  QUEUE.clear
end

def promote
  names = names_of("due", LOOP_SIZE)
  push_bulk(names, "at" => Time.now.to_i - 1)
  timed("the scheduler", LOOP_SIZE) { Sidekiq::Scheduled::Enq.new.enqueue_jobs }
  expect([], names_in(Sidekiq::ScheduledSet.new.fetch(0..Time.now.to_i)))
end

def clean_up
  Sidekiq.redis { |redis| redis.rename("schedule", "dead") }
  Sidekiq.options[:dead_max_jobs] = 10
  set = Sidekiq::DeadSet.new
  timed("trimming the dead set") { set.kill("{}", notify_failure: false) }
  raise "#{set.size} dead jobs remain" unless set.size == 9
end

def retry_all
  names = names_of("failed", LOOP_SIZE)
  push_bulk(names, "at" => Array.new(LOOP_SIZE) { |number| TOMORROW + number })
  Sidekiq.redis { |redis| redis.rename("schedule", "retry") }
  timed("retry_all", LOOP_SIZE) { Sidekiq::RetrySet.new.retry_all }
  expect(names, queued_names.grep(/failed/))
  QUEUE.clear
end

add_list_and_empty
schedule_and_list
promote
clean_up
retry_all
