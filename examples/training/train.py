"""Trains a model on DIR/train.parquet and writes DIR/model.json."""
import json, sys
import pandas as pd
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score

rows = pd.read_parquet(f"{sys.argv[1]}/train.parquet").sort_values("at")
day, first, last = pd.Timedelta(days=1), rows["at"].min(), rows["at"].max()
# The first horizon is incomplete, and so are the labels of the last label delay.
rows = rows[rows["at"].between(first + 14 * day, last - 7 * day)]
x, y = rows.drop(columns=["id", "at", "fraud"]).fillna(0), rows["fraud"]
z = (x - x.mean()) / x.std()
# The gap is the label delay: the model must not know labels that arrive during the test period.
train, test = rows["at"] < last - 24 * day, rows["at"] >= last - 17 * day
model = LogisticRegression().fit(z[train], y[train])
print(f"AUC ROC on later payments: {roc_auc_score(y[test], model.decision_function(z[test])):.3f}")
weights = model.coef_[0] / x.std()
with open(f"{sys.argv[1]}/model.json", "w") as file:
    json.dump({"intercept": model.intercept_[0] - weights @ x.mean(), "weights": weights.to_dict()}, file)
