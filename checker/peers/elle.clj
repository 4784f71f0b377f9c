; Checks histories with Elle. Reads one EDN map per line from standard input:
;   {:workload "list-append", :levels [:serializable ..], :history [{:process 0, :type :invoke, ..} ..]}
; Prints one line for each: the violated levels, a semicolon, and the anomalies; or "gave-up" and the reason.
(require '[clojure.edn :as edn]
         '[clojure.string :as string]
         '[elle.consistency-model :as model]
         '[elle.list-append :as list-append]
         '[elle.rw-register :as rw-register]
         '[jepsen.history :as history])

; Check each model separately: given only the strongest, Elle reports a real-time cycle even if process order suffices.
(def models [:serializable :strong-session-serializable :strong-serializable])

(defn check-history [{:keys [workload levels history]}]
  (let [check     (case workload "list-append" list-append/check "rw-register" rw-register/check)
        history   (history/history history)
        anomalies (into (sorted-set)
                        (mapcat #(:anomaly-types (check {:consistency-models [%] :wfr-keys? true} history)))
                        models)
        violated  (into #{} (map model/canonical-model-name) (model/anomalies->impossible-models anomalies))]
    (str (string/join " " (map name (filter (comp violated model/canonical-model-name) levels)))
         "; " (string/join " " (map name anomalies)))))

(doseq [line (line-seq (java.io.BufferedReader. *in*))]
  (println (try (check-history (edn/read-string line))
                (catch Throwable error (str "gave-up; " (first (string/split-lines (str (.getMessage error)))))))))
(shutdown-agents)
